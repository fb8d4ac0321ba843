"""A ready-made Worker, for programs that need no settings of their own."""

from raftsched.client.worker.app import Worker

app = Worker()
