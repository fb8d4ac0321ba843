"""The one Worker of a Django project. `apps.py` sets it up."""

from raftsched.client.worker.app import Worker

app = Worker()
