"""`raftsched worker`: runs an `App` with an application's handlers, the shell handler, or the HTTP handler."""

import importlib
import logging
import os
import re
import sys
from datetime import timedelta
from pathlib import Path

import click

from raftsched.cli.connection import Connection, chosen_connection
from raftsched.cli.connection_options import node_option
from raftsched.cli.parsing.input_warnings import exposed_secret
from raftsched.cli.parsing.scope import OneValue
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, HomePath, Keyword, WholeNumber
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.cli.worker.background_drain import continue_in_child
from raftsched.cli.worker.bounded_exit import bounded_exit
from raftsched.cli.worker.checked_flows import check_and_exit
from raftsched.cli.worker.env_files import BadEnvFile, EnvFiles
from raftsched.cli.worker.reload import own_command_without, run_reloading
from raftsched.cli.worker.shell_worker import ShellWorker
from raftsched.client import App, InvalidField, enable_tracing
from raftsched.client.transport.fork_support import turn_off_fork_support
from raftsched.client.worker.internals import WorkerInternals
from raftsched.client.worker.logs import all_loggers, use_line_buffering
from raftsched.client.worker.recycling import memory_limit_bytes
from raftsched.client.worker.session_records import default_directory
from raftsched.client.worker.signals import surviving_sighup
from raftsched.common import system
from raftsched.common.installation import needing_extra
from raftsched.common.logs import LOG_FORMATS, LOG_LEVELS, event_formatter

_HEADERS_VARIABLE = "RAFTSCHED_HTTP_HEADERS"
_URL_VARIABLE = "RAFTSCHED_HANDLER_URL"
_SECRET_IN_URL = re.compile(r"//[^/]*@|\?")
_SECRET_HEADER = re.compile(r"^[^:]*(auth|cookie|key|secret|token)", re.IGNORECASE)
# This excludes paths, such as ./mail or .\mail.
_MODULE_NAME = re.compile(r"[^./\\][^/\\]*")
_HTTP_TIMEOUT_MS = 600_000


def _memory_limit(_context: click.Context, _option: click.Parameter, size: str | None) -> int | None:
    try:
        return memory_limit_bytes(size)
    except InvalidField as error:
        raise click.BadParameter(error.message) from None


@click.command("worker")
@click.argument("application", required=False, metavar="[MODULE:APP]")
@click.option("--shell", is_flag=True, help="Run the shell commands that jobs carry; read the warning above first.")
@click.option(
    "--env-file",
    "env_files",
    type=HomePath(path_type=Path),
    multiple=True,
    metavar="FILE",
    help="With --shell: NAME=VALUE lines for every command, masked in its output; repeat for several.",
)
@click.option(
    "--user-env-dir",
    type=HomePath(path_type=Path),
    metavar="DIRECTORY",
    help="With --shell: a directory in which USER.env is an --env-file for the commands of that user only.",
)
@click.option(
    "--state-dir",
    type=HomePath(path_type=Path),
    metavar="DIRECTORY",
    help="With --shell: where to record the session, for the next worker after a crash.  [default: STATE_DIRECTORY, "
    "else ~/.local/state/raftsched]",
)
@click.option(
    "--drain-in-background",
    is_flag=True,
    help="With --shell: exit soon after SIGTERM, while a child process lets the running commands finish.",
)
@click.option(
    "--http",
    "url",
    is_flag=False,
    flag_value="",
    metavar="[URL]",
    help=f"Post each execution to this URL. If it holds a secret, leave it out and set {_URL_VARIABLE}.",
)
@click.option(
    "--handler",
    "handlers",
    multiple=True,
    help="With --http: a handler to serve. With --check-flows: one to check, or a pattern such as 'shop.*'. Repeat for "
    "several.  [default: all of --queue]",
)
@click.option(
    "--http-header",
    "headers",
    multiple=True,
    metavar="'NAME: VALUE'",
    help=f"A header for each request; repeat for several. Put secrets in {_HEADERS_VARIABLE}, one header a line.",
)
@click.option(
    "--http-timeout",
    "timeout_ms",
    type=DURATION,
    metavar="DURATION",
    help="Time to wait for a response, for jobs without a run timeout.  [default: 10m]",
)
@node_option
@click.option(
    "--queue",
    "queues",
    multiple=True,
    help="A queue to serve; repeat for several. --shell needs it, and so does --http without --handler.  [default: the "
    "application's]",
)
@click.option(
    "--namespace",
    cls=OneValue,
    type=NON_EMPTY,
    help="The namespace to serve, or '*' for all.  [default: the application's, else the token's, else default]",
)
@click.option(
    "--concurrency",
    type=WholeNumber(1),
    help="Number of handlers that run at once.  [default: the application's; --shell: 10; --http: 100]",
)
@click.option("--name", default="", help="Name of the worker in lists and logs.  [default: host and process id]")
@click.option(
    "--grace",
    "grace_ms",
    type=DURATION,
    metavar="DURATION",
    help="Time that handlers get to finish when the worker stops.  [default: the application's]",
)
@click.option(
    "--stuck-after",
    "stuck_after_ms",
    type=DURATION,
    metavar="DURATION",
    help="Time after which a stopped handler that still runs is logged as stuck.  [default: the application's]",
)
@click.option(
    "--max-jobs-per-process",
    type=WholeNumber(1),
    help="Replace a handler process (process=True) after this many jobs.  [default: the application's]",
)
@click.option(
    "--max-memory",
    callback=_memory_limit,
    metavar="SIZE",
    help="Replace a handler process that exceeds this size after a job, such as 512MiB.  [default: the application's]",
)
@click.option(
    "--register-schedules", is_flag=True, help="Register the tasks' schedules and exit, without running jobs."
)
@click.option(
    "--check-flows",
    is_flag=True,
    help="Name the unfinished flows that this code would fail, and exit. It calls no step and changes nothing.",
)
@click.option("--json", "as_json", is_flag=True, help="With --check-flows: print the result as one JSON document.")
@click.option("--reload", is_flag=True, help="For development: restart when a Python file in this directory changes.")
@click.option("--trace", is_flag=True, help="Export a span for each attempt; see docs/traces.md.")
@click.option("--log-format", type=Keyword(LOG_FORMATS), default="text", show_default=True, help="Format of log lines.")
@click.option("--log-level", type=Keyword(LOG_LEVELS), default="info", show_default=True, help="Lowest level to log.")
def worker(
    application: str | None,
    shell: bool,
    env_files: tuple[Path, ...],
    user_env_dir: Path | None,
    state_dir: Path | None,
    drain_in_background: bool,
    url: str | None,
    handlers: tuple[str, ...],
    headers: tuple[str, ...],
    timeout_ms: int | None,
    nodes: tuple[str, ...],
    queues: tuple[str, ...],
    namespace: str | None,
    concurrency: int | None,
    name: str,
    grace_ms: int | None,
    stuck_after_ms: int | None,
    max_jobs_per_process: int | None,
    max_memory: int | None,
    register_schedules: bool,
    check_flows: bool,
    as_json: bool,
    reload: bool,
    trace: bool,
    log_format: str,
    log_level: str,
) -> None:
    """Run a worker, until SIGTERM or Ctrl-C.

    MODULE is a module that can be imported from the current directory, and APP is a raftsched.client.App in it.
    Options override the application's settings. After the first signal the worker accepts no new work and lets its
    handlers finish. After a second signal it no longer waits. SIGHUP reloads the TLS files.

    With --shell the worker runs the handler shell.run. WHOEVER CAN REGISTER JOBS CAN THEN RUN ANY COMMAND HERE as the
    worker's user. A worker that runs as root switches to the user that a job names; other workers refuse jobs for other
    users.

    A shell job's payload is {"command": "df -h", "stdin": "", "env": {}, "user": null}. The command runs with $SHELL -c
    (or /bin/sh), in the user's home and with the environment of cron. Its output becomes the execution's result. A
    non-zero exit status fails the attempt, with the end of the output as the error. A cancel, a timeout or a lost lease
    kills the command and all its descendants. See docs/shell-workers.md.

    With --http the worker posts each payload to URL. A 2xx response completes the execution. A 5xx response, or no
    response, causes a retry. Most 4xx responses fail it permanently. See docs/http-handlers.md.

    \b
    Examples:
      raftsched worker mail:app
      raftsched worker mail:app --reload
      raftsched worker mail:app --register-schedules
      raftsched worker mail:app --check-flows
      raftsched worker mail:app --node 10.0.0.1:7100 --node 10.0.0.2:7100 --queue mail --concurrency 500
      raftsched worker mail:app --namespace staging
      raftsched worker --shell --queue shell
      raftsched worker --http http://localhost:8000/jobs --queue web

    \b
    Exit codes: 0 stopped by a signal or schedules registered, 1 the cluster refused it or it failed, 2 wrong usage.
    With --check-flows: 0 all flows passed, 1 a flow would fail or could not be checked, 5 no node responds.
    """
    connection = chosen_connection(nodes, as_json=as_json)
    with surviving_sighup(), exit_on_failure(as_json=check_flows and connection.as_json):
        if bool(application) + shell + (url is not None) != 1:
            raise Failure("give either MODULE:APP or --shell or --http URL", exit_code=USAGE)
        if url is None and ((handlers and not check_flows) or headers or timeout_ms is not None):
            raise Failure("--handler, --http-header and --http-timeout go with --http URL", exit_code=USAGE)
        if not shell and (env_files or user_env_dir or state_dir or drain_in_background):
            options = "--env-file, --user-env-dir, --state-dir and --drain-in-background"
            raise Failure(f"{options} go with --shell", exit_code=USAGE)
        if reload and not application:
            raise Failure("--reload goes with MODULE:APP", exit_code=USAGE)
        if (max_jobs_per_process or max_memory) and not application:
            raise Failure("--max-jobs-per-process and --max-memory go with MODULE:APP", exit_code=USAGE)
        if register_schedules and (reload or not application):
            raise Failure("--register-schedules goes with MODULE:APP, and without --reload", exit_code=USAGE)
        if check_flows and (reload or register_schedules or not application):
            problem = "--check-flows goes with MODULE:APP, and without --reload or --register-schedules"
            raise Failure(problem, exit_code=USAGE)
        if as_json and not check_flows:
            raise Failure("--json goes with --check-flows; for logs, use --log-format json", exit_code=USAGE)
        if shell and system.IS_WINDOWS:
            raise Failure(f"--shell {system.NEEDS_POSIX}", exit_code=USAGE)
        if stuck_after_ms == 0:
            raise Failure("--stuck-after must be longer than 0s", exit_code=USAGE)
        if shell and not queues:
            raise Failure(
                "--shell needs --queue, because whoever may send jobs to its queue can run any command here",
                exit_code=USAGE,
                advice="give shell jobs a queue of their own, as with --queue shell",
            )
        if url is not None and not (queues or handlers):
            raise Failure(
                "--http needs --queue or --handler, or it would take the jobs of other workers",
                exit_code=USAGE,
                advice="give its jobs a queue of their own, as with --queue web, or name each of its handlers",
            )
        if reload:
            _module_and_attribute(application or "")
            sys.exit(run_reloading(own_command_without("--reload")))
        use_line_buffering()
        # The level is set before the application is imported, so that the application can override it.
        logging.root.setLevel(log_level.upper())

        def configured(app: App) -> App:
            if connection.nodes:
                app.addresses = connection.nodes
            if connection.tls:
                app.credentials = connection.credentials()
            app.queues = queues or app.queues
            if namespace:
                app.namespace = namespace
            app.concurrency = concurrency or app.concurrency
            app.name = name or app.name
            app.grace = app.grace if grace_ms is None else timedelta(milliseconds=grace_ms)
            app.stuck_after = app.stuck_after if stuck_after_ms is None else timedelta(milliseconds=stuck_after_ms)
            app.max_jobs_per_process = max_jobs_per_process or app.max_jobs_per_process
            app.max_memory = max_memory or app.max_memory
            _add_worker_logging(_if_given("log_format", log_format), _if_given("log_level", log_level), app.name)
            return app

        if check_flows:
            check_and_exit(
                lambda: configured(_load(application or "")),
                handlers,
                only_own_queues=bool(queues),
                as_json=connection.as_json,
            )
            return
        if url is not None:
            app = _http_worker(connection, url, handlers, headers, timeout_ms)
        else:
            app = _shell_worker(connection, env_files, user_env_dir, state_dir) if shell else _load(application or "")
        if drain_in_background:
            continue_in_child(app)
        if trace:
            enable_tracing(export=True)
        configured(app)
        if register_schedules:
            with bounded_exit(app.grace.total_seconds()):
                _register_schedules(app)
            return
        _warn_about_secrets(url or "", headers)
        if log_format != "json":
            served = ", ".join(app.handler_names) or "any handler"
            click.echo(f"worker {app.name} serves {', '.join(app.queues)} with {served}", err=True)
        if shell:
            _warn(app)
        with bounded_exit(app.grace.total_seconds()):
            app.run()


def _register_schedules(app: App) -> None:
    # Run a worker's startup checks first, so that an application that cannot start does not change the schedules.
    WorkerInternals(app).check_for_serving()
    lines = [f"{effect.name}: {effect.outcome.lower().replace('_', ' ')}" for effect in app.register_schedules()]
    click.echo("\n".join(lines) or "the application has no schedules")


def _if_given(option: str, value: str) -> str | None:
    source = click.get_current_context().get_parameter_source(option)
    return None if source is click.core.ParameterSource.DEFAULT else value


def _module_and_attribute(application: str) -> tuple[str, str]:
    module_name, colon, attribute = application.partition(":")
    if not colon or not attribute or not _MODULE_NAME.fullmatch(module_name) or ":" in attribute:
        raise Failure(f"{application!r} is not MODULE:APP, such as mail:app", exit_code=USAGE)
    return module_name, attribute


def _load(application: str) -> App:
    module_name, attribute = _module_and_attribute(application)
    # Modules in the current directory can be imported, as with `python -m`.
    sys.path.insert(0, os.getcwd())
    # The module may use gRPC while it is imported.
    turn_off_fork_support()
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise Failure(
            f"there is no module {error.name} here or among the installed ones",
            exit_code=USAGE,
            advice="run the command in the directory that holds the module",
        ) from error
    app = getattr(module, attribute, None)
    if not isinstance(app, App):
        what = "has nothing of that name" if app is None else f"is a {type(app).__name__}"
        raise Failure(f"{application} is not a raftsched.client.App: it {what}", exit_code=USAGE)
    if not app.has_handlers:
        raise Failure(f"{application} has no handlers", exit_code=USAGE)
    WorkerInternals(app).set_location(module_name, attribute)
    return app


def _shell_worker(
    connection: Connection, env_files: tuple[Path, ...], user_env_dir: Path | None, state_dir: Path | None
) -> App:
    if user_env_dir and not os.path.isdir(user_env_dir):
        raise Failure(f"--user-env-dir: {user_env_dir} is not a directory", exit_code=USAGE)
    try:
        return ShellWorker(connection.addresses, EnvFiles(env_files, user_env_dir), state_dir or default_directory())
    except BadEnvFile as error:
        raise Failure(f"--env-file: {error}", exit_code=USAGE) from None


def _http_worker(
    connection: Connection, url: str, handlers: tuple[str, ...], headers: tuple[str, ...], timeout_ms: int | None
) -> App:
    # Imported here so that other workers start without loading aiohttp.
    with needing_extra("--http", "http"):
        from raftsched.cli.worker.http_worker import HttpWorker

    return HttpWorker(
        connection.addresses,
        url or os.environ.get(_URL_VARIABLE, ""),
        handlers=handlers,
        headers=(*headers, os.environ.get(_HEADERS_VARIABLE, "")),
        timeout_s=(_HTTP_TIMEOUT_MS if timeout_ms is None else timeout_ms) / 1000,
    )


def _warn_about_secrets(url: str, headers: tuple[str, ...]) -> None:
    log = logging.getLogger("raftsched.worker")
    if _SECRET_IN_URL.search(url):
        log.warning(exposed_secret("the URL of --http", _URL_VARIABLE))
    if any(map(_SECRET_HEADER.match, headers)):
        log.warning(exposed_secret("--http-header", _HEADERS_VARIABLE))


def _warn(app: App) -> None:
    account = system.own_account()
    click.echo(
        f"it runs ANY shell command that a job of queue {', '.join(app.queues)} carries, as user {account.name}"
        + (
            " or, since that is root, as any user the job names"
            if account.uid == 0
            else "; jobs for others are refused"
        ),
        err=True,
    )


def _add_worker_logging(log_format: str | None, level: str | None, worker: str) -> None:
    """Makes sure that log records reach the console, without adding a second console handler.

    Any logging configuration that the application has made is respected. `log_format` and `level` are None unless the
    user gave the options.
    """
    root = logging.root
    consoles = [handler for handler in root.handlers if getattr(handler, "stream", None) in (sys.stderr, sys.stdout)]
    if not consoles:
        consoles = [logging.StreamHandler(sys.stderr)]
        root.addHandler(consoles[0])
    for handler in consoles:
        if log_format is not None or not _has_own_format(handler):
            handler.setFormatter(event_formatter("json" if log_format == "json" else "text", worker=worker))
    if level is not None:
        root.setLevel(level.upper())
    # By default, `logging.config.dictConfig` disables all existing loggers. raftsched's loggers exist before the
    # application is imported, so they are enabled again here.
    for logger in all_loggers():
        if logger.name.partition(".")[0] == "raftsched":
            logger.disabled = False


def _has_own_format(handler: logging.Handler) -> bool:
    """Whether the application chose the handler's format.

    The default format of `logging.basicConfig()` does not count, since even a call of `logging.info` installs it.
    """
    formatter = handler.formatter
    return formatter is not None and (type(formatter), formatter._fmt) != (logging.Formatter, logging.BASIC_FORMAT)
