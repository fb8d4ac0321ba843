"""Tests of the Celery transport, with the stock `celery worker` and Redis as the result backend."""
