"""The helper process of a Celery worker. It does not import Celery, and never decodes a message."""
