"""The single Worker of a Django project. `apps.py` configures it."""

from raftsched.client.worker.application import ConfigurableWorker

app = ConfigurableWorker()
