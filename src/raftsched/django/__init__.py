"""The Django app: add "raftsched.django" to INSTALLED_APPS, and decorate tasks with `raftsched.django.app.task`.

`sending.py` decides when a job is sent, `deferred.py` keeps it until its transaction commits, and `transactions.py`
observes Django's transactions for both. `connections.py` manages database connections around each attempt, and snoozes
executions during a database outage. `backend.py` and the `task_*.py` files implement `django.tasks`. See
docs/django.md.
"""

from raftsched.django.application import app

__all__ = ["app"]
