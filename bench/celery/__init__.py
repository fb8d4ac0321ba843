"""Measures the stock Celery worker and Celery's senders, with Redis and with raftsched as the broker."""
