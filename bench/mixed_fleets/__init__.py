"""Compares how raftsched, Celery and asynq schedule unlike jobs on unlike workers; see __main__.py."""
