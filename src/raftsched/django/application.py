"""The single App of a Django project. `apps.py` configures it."""

from raftsched.client.worker.app import App

app = App()
