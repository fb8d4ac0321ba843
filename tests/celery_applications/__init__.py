"""Runs real Celery applications under faults, with raftsched or Redis as their broker.

The applications come from PyPI, unmodified, and stay in a cache outside the repository.
"""
