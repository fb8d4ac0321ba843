"""The single Worker of a Django project. `apps.py` configures it."""

from raftsched.client.worker.app import Worker

app = Worker()
