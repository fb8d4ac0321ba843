"""Runs Celery's own integration tests with Redis and with raftsched as the broker, and compares the outcomes.

The tests come from Celery's sdist, and stay in a cache outside the repository.
"""
