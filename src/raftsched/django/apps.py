"""Configures the project's Worker when Django starts, and imports the modules that define tasks."""

import django
from django.apps import AppConfig
from django.utils.module_loading import autodiscover_modules

from raftsched.client.transport.addresses import chosen_addresses
from raftsched.django.application import app
from raftsched.django.connections import ConnectionMiddleware
from raftsched.django.settings import settings


class RaftschedConfig(AppConfig):
    name = "raftsched.django"
    label = "raftsched"
    verbose_name = "raftsched"

    def ready(self) -> None:
        # The import is late because `sending` imports the outbox's model, which needs the app registry.
        from raftsched.django.sending import TransactionSender

        chosen = settings()
        app.addresses = chosen_addresses(chosen.nodes)
        app.namespace = chosen.namespace
        app.concurrency = chosen.concurrency
        app.send_timeout = chosen.send_timeout
        # Tests that change INSTALLED_APPS make Django call this method again.
        if not isinstance(app.sender, TransactionSender):
            app.sender = TransactionSender()
            app.middleware(ConnectionMiddleware)
            app.on_process_start(django.setup)
        autodiscover_modules(*chosen.modules)
