"""Tests of the Celery transport, with the stock `celery worker` and, unless a test says otherwise, our backend."""
