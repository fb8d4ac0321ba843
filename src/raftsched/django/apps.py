"""Configures the project's App when Django starts, and imports the modules that define tasks."""

import sys

import django
from django.apps import AppConfig, apps
from django.utils.module_loading import autodiscover_modules

from raftsched.client.flows import transactions
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.fork_support import turn_off_fork_support
from raftsched.client.worker.internals import WorkerInternals
from raftsched.django.application import app
from raftsched.django.connections import ConnectionMiddleware
from raftsched.django.schedules import derived_application, time_zone_advice
from raftsched.django.settings import setting_without, settings
from raftsched.django.transactions import install

# Django loads a command only after the models and the tasks, which may use gRPC while they are imported.
if sys.argv[1:2] == ["raftsched_worker"]:
    turn_off_fork_support()


class RaftschedConfig(AppConfig):
    name = "raftsched.django"
    label = "raftsched"
    verbose_name = "raftsched"

    def ready(self) -> None:
        # The imports are late because they load the outbox's model, which needs the app registry.
        from raftsched.django.sending import TransactionSender
        from raftsched.django.steps import StepTransactions

        install()
        transactions.installed = StepTransactions()
        chosen = settings()
        app.addresses = chosen_addresses(chosen.nodes)
        app.namespace = chosen.namespace
        internals = WorkerInternals(app)
        if chosen.application or not app.application:
            internals.name_application(chosen.application or derived_application(), is_derived=not chosen.application)
        internals.join_framework(
            packages=tuple(config.name for config in apps.get_app_configs()),
            time_zone=chosen.time_zone.key if chosen.time_zone else "",
            time_zone_advice=time_zone_advice(),
            setting_without=setting_without,
        )
        app.concurrency = chosen.concurrency
        app.max_jobs_per_process = chosen.max_jobs_per_process or app.max_jobs_per_process
        app.max_memory = chosen.max_memory or app.max_memory
        app.stuck_after = chosen.stuck_after or app.stuck_after
        app.send_timeout = chosen.send_timeout
        # Tests that change INSTALLED_APPS make Django call this method again.
        if not isinstance(app.sender, TransactionSender):
            app.sender = TransactionSender()
            app.middleware(ConnectionMiddleware)
            app.on_process_start(django.setup)
        autodiscover_modules(*chosen.modules)
