"""`manage.py raftsched_worker`: runs `raftsched worker` for the project's tasks.

If RAFTSCHED["OUTBOX"] is set, it also runs a relay, which sends the outbox's rows to the cluster as jobs. It warns of
rows in any other outbox table, which that relay does not serve.
"""

import contextlib
from typing import Any

import click
from django.conf import settings as project
from django.core.management.base import BaseCommand, CommandError, CommandParser

from raftsched.cli.main import main
from raftsched.cli.worker.command import worker
from raftsched.client.worker.internals import WorkerInternals
from raftsched.common.process_one import exit_at_sigterm
from raftsched.django.application import app
from raftsched.django.outbox import relay
from raftsched.django.settings import settings
from raftsched.django.stranded_rows import watching_for_stranded_rows

# These options of `raftsched worker` configure shell and HTTP handlers, which do not apply to a Django project.
_UNSUPPORTED_OPTIONS = {"shell", "url", "headers", "timeout_ms"}
_OPTIONS = {
    str(option.name): option
    for option in worker.params
    if isinstance(option, click.Option) and option.name not in _UNSUPPORTED_OPTIONS
}


class Command(BaseCommand):
    help = "Run the project's tasks, until SIGTERM or Ctrl-C."

    def run_from_argv(self, argv: list[str]) -> None:
        # Django's system checks, which import much of the project, run before `handle`.
        exit_at_sigterm()
        super().run_from_argv(argv)

    def add_arguments(self, parser: CommandParser) -> None:
        for name, option in _OPTIONS.items():
            # The defaults are removed from the help, because here they come from the setting RAFTSCHED.
            text = (option.help or "").partition("  [default")[0].replace("%", "%%")
            if option.is_flag:
                parser.add_argument(*option.opts, dest=name, action="store_true", help=text)
            else:
                metavar = option.metavar or option.opts[0].lstrip("-").upper()
                parser.add_argument(*option.opts, dest=name, action="append", metavar=metavar, help=text)

    def handle(self, *_: Any, **options: Any) -> None:
        _register_django_tasks()
        if not app.has_handlers:
            raise CommandError(f"no installed app has a task in a module named {' or '.join(settings().modules)}")
        app.queues = settings().queues or app.queues
        if not options.get("check_flows"):
            _add_outbox_hooks()
        # `raftsched worker` would fall back on the environment variable RAFTSCHED_NODES. The app's addresses are passed
        # instead, so that the Django setting takes precedence, as it does in the project's other processes.
        options["nodes"] = options["nodes"] or app.addresses
        main.main(["worker", "raftsched.django:app", *_arguments(options)], prog_name="raftsched")


def _add_outbox_hooks() -> None:
    running = contextlib.ExitStack()
    app.on_start(lambda: running.enter_context(watching_for_stranded_rows()))
    if settings().outbox:
        # The relay starts in the worker's start hook and not here, because it must connect to the nodes that `--nodes`
        # names, and `raftsched worker` applies that option later.
        app.on_start(lambda: running.enter_context(relay().running()))
    app.on_stop(running.close)


def _register_django_tasks() -> None:
    """Registers the tasks of `django.tasks` as handlers, and adds the queues of raftsched's backends to the worker."""
    if not hasattr(project, "TASKS"):
        return
    # The imports are late because they need `django.tasks`, which Django before 6.0 has only through the backport
    # `django_tasks`.
    from raftsched.django.backend import RaftschedBackend
    from raftsched.django.task_api import task_backends
    from raftsched.django.task_runs import register_imported

    for backend in task_backends.all():
        if isinstance(backend, RaftschedBackend):
            register_imported()
            for queue in sorted(backend.queues):
                WorkerInternals(app).add_queue(queue)


def _arguments(options: dict[str, Any]) -> list[str]:
    arguments = []
    for name, option in _OPTIONS.items():
        given = options.get(name)
        if option.is_flag:
            arguments += [option.opts[0]] if given else []
        elif given is not None:
            # `call_command` passes single values instead of lists.
            values = given if isinstance(given, list | tuple) else [given]
            arguments += [f"{option.opts[0]}={value}" for value in values]
    return arguments
