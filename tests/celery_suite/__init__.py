"""Runs Celery's own integration tests with Redis and with raftsched, and compares the outcomes.

The tests come from Celery's sdist, and stay in a cache outside the repository.
"""
