"""Tests of the Celery transport that need no process."""
