"""A ready-made App, for programs that need no settings of their own."""

from raftsched.client.worker.app import App

app = App()
