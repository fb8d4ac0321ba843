"""The Django app: add "raftsched.django" to INSTALLED_APPS, and decorate tasks with its `app`. See docs/django.md.

`sending.py` decides when a job leaves its transaction, and `connections.py` when a database connection is closed or a
job waits for the database. `backend.py` and the files that begin with `task_` serve `django.tasks`.
"""

from raftsched.django.application import app

__all__ = ["app"]
