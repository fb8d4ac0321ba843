"""`raftsched job update`: changes some of a job's settings, reusing the options of `job create`."""

import copy
import dataclasses
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import click
from click.core import ParameterSource

from raftsched.cli.apply.payload_checks import check_payload
from raftsched.cli.connection import Connection, connects
from raftsched.cli.help_sections import JobCommand
from raftsched.cli.jobs.commands import create, job_facts
from raftsched.cli.jobs.settings import FIELDS, GROUPS, given_settings
from raftsched.cli.jobs.spec import KEY_OPTIONS, checked_first, job_spec, read_payload
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.names import JOB, chosen_job
from raftsched.cli.parsing.scope import OneValue
from raftsched.cli.parsing.values import NON_EMPTY, Keyword, parse_zone
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import cell, local_time, print_json, shortened
from raftsched.cli.schedules.options import keeps_local_time
from raftsched.client import EtagMismatch, Job, JobSpec, Retention, RetryPolicy, SyncClient
from raftsched.client.messages.convert_schedules import is_interval
from raftsched.model.handler_sets import is_job_of_host

# The maximum number of read-modify-write attempts while other callers keep changing the job.
ROUNDS = 10
# These parameters of `job create` are not copied: they cannot be changed, or `update` defines them itself.
_NOT_SHARED = (
    "handler",
    "namespace",
    "request_id",
    "wait",
    "follow",
    "nodes",
    "timeout_ms",
    "as_json",
    "depends_on",
    "rule",
    *KEY_OPTIONS,
)
# Maps an option to the JobSpec field that it changes. An option that is not listed has the same name as its field.
FIELD_OF_OPTION = {"payload_file": "payload", "tz": "time_zone"} | {
    field.parameter: field.group or field.key for field in FIELDS
}
# Maps an option of a grouped setting, such as --max-attempts, to its attribute within the group.
PART_OF_OPTION = {field.parameter: field.key for field in FIELDS if field.group}
# A job always has a schedule, so these cannot be unset.
_SCHEDULES = ("run_at", "cron", "every")
# These lines of `job get` are not settings, so they are not listed as changes.
_NO_SETTINGS = (
    *("state", "next run", "etag", "paused", "pause note", "waits", "sends"),
    *("parent", "children", "last execution", "last outcome", "last error"),
)
# Maps each value that --unset accepts, which is a flag without its dashes, to the option's parameter name.
UNSETTABLE = {
    max(option.opts, key=len).lstrip("-"): str(option.name)
    for option in create.params
    if isinstance(option, click.Option) and option.name not in (*_NOT_SHARED, *_SCHEDULES, "payload_file")
}


def _check(options: dict[str, Any]) -> None:
    _unset_options(options["unset"])
    # Without --tz, --start and --end cannot be checked yet. They are parsed later, in the job's own time zone.
    _spec(options if options["tz"] else {**options, "start": None, "end": None}, b"")


@click.command("update", cls=JobCommand, epilog=EXIT_CODES_HELP)
@click.argument("job_id", metavar="JOB", type=JOB, required=False)
@click.option("--namespace", cls=OneValue, default="", help="Namespace of the job's name.")
@click.option("--handler", type=NON_EMPTY, help="Name of the handler that workers run for the job.")
@click.option("--etag", default="", help="Fail if the job has changed since `job get` showed this etag.")
@click.option(
    "--unset",
    type=Keyword(tuple(UNSETTABLE)),
    multiple=True,
    metavar="OPTION",
    help="Reset this option, such as start-deadline, to its default; repeat for several.",
)
@checked_first(_check)
@connects
def update(
    connection: Connection,
    job_id: int | str | None,
    namespace: str,
    handler: str | None,
    etag: str,
    unset: tuple[str, ...],
    **options: Any,
) -> None:
    """Change some of a job's settings.

    The options are the same as for `job create`. Settings that you do not give stay unchanged, so a new --cron keeps
    the time zone, calendars, exclusions, start and end. An option that can be repeated, such as --label or --calendar,
    replaces its whole list. --unset resets a setting to its default.

    A run that is already due still uses the old settings, and executions in progress keep their settings.

    Without JOB, --name selects the job. With JOB, --name renames it.

    \b
    Examples:
      raftsched job update 42 --cron "0 3 * * *"
      raftsched job update nightly --tz Europe/Berlin --calendar holidays
      raftsched job update 42 --priority 7 --max-attempts 10 --etag 5f0c7d3a91b2e846
      raftsched job update 42 --unset start-deadline --unset jitter
    """
    dropped = _unset_options(unset)
    is_found_by_name = job_id is None
    if not isinstance(job_id, int):
        with connection.client(namespace) as client:
            job_id = client.get(job_id or chosen_job(None, options["name"]), linearizable=True).id
    if "tz" not in dropped and options["tz"] is None and (options["start"] or options["end"]):
        # The job keeps its zone, so times without an offset are read in that zone.
        with connection.client() as client:
            zone = client.get(job_id, linearizable=True).time_zone
        options["tz"] = parse_zone(zone) if zone else None
    changes = _changes(options, dropped)
    if is_found_by_name:
        del changes["name"]
    if handler is not None:
        changes["handler"] = handler
    if not changes:
        raise click.UsageError("nothing to change: name at least one setting")
    with connection.client() as client:
        before, after = _update(client, job_id, etag, changes)
    if _is_of_host(before) and not _is_of_host(after):
        warn(
            "`hosts --host-jobs` and the Hosts page no longer list this job; they list one that runs a command or has "
            f"the label `host`, and whose name begins with {after.queue}/"
        )
    if connection.as_json:
        print_json(after)
        return
    click.echo(f"job {after.id} is {'unchanged' if after.etag == before.etag else 'changed'}", nl=False)
    click.echo(f", next run {local_time(after.next_run_time)}" if after.next_run_time else "")
    if after.omitted_payload_bytes:
        after = dataclasses.replace(after, payload=changes.get("payload", before.payload), omitted_payload_bytes=0)
    old = dict(job_facts(before))
    for name, value in job_facts(after):
        if name not in _NO_SETTINGS and value != old.get(name):
            click.echo(f"  {name}: {_shown(old.get(name))} -> {_shown(value)}")


def _is_of_host(job: Job) -> bool:
    return is_job_of_host(job.name or "", job.queue, job.handler, job.labels)


def _shown(value: Any) -> str:
    return "none" if value in (None, "", b"", (), {}) else shortened(cell(value).plain)


def _spec(options: dict[str, Any], payload: bytes) -> JobSpec:
    keeps_schedule = all(options[name] in (None, ()) for name in _SCHEDULES)
    # `job_spec` rejects options such as --exclude without --cron. If the job keeps its schedule, a placeholder
    # expression lets them pass.
    described = {**options, "cron": ("* * * * *",)} if keeps_schedule else options
    return job_spec("", payload, described)


def _changes(options: dict[str, Any], dropped: Sequence[str]) -> dict[str, Any]:
    """Returns the keyword arguments for `client.update`. Raises UsageError and BadParameter.

    `dropped` has the parameter names of the options to reset.
    """
    spec = _spec(options, read_payload(options["payload"], options["payload_file"]))
    changes = {name: getattr(spec, name) for name in _given_fields(options)}
    for name in dropped:
        field = FIELD_OF_OPTION.get(name, name)
        changes[field] = _default_of(JobSpec, field)
    for group in GROUPS.keys() & changes:
        parts = [PART_OF_OPTION[name] for name in dropped if FIELD_OF_OPTION.get(name) == group]
        changes[group] = {part: _default_of(GROUPS[group], part) for part in parts} | given_settings(options, group)
    return changes


def _update(client: SyncClient, job_id: int, etag: str, changes: dict[str, Any]) -> tuple[Job, Job]:
    """Applies the changes, and returns the job before and after.

    The update is conditional on the job's etag, so that no other change can fall between reading the job and updating
    it. A conflict is retried, unless the user gave the etag.
    """
    for round_number in range(ROUNDS):
        before = client.get(job_id, linearizable=True)
        if round_number == 0 and ("payload" in changes or "handler" in changes):
            check_payload(changes.get("handler", before.handler), changes.get("payload", before.payload) or b"")
        try:
            return before, client.update(job_id, etag=etag or before.etag, **_with_interval_zone(before, changes))
        except EtagMismatch:
            if etag:
                raise
    raise EtagMismatch("The job keeps being changed concurrently; try again.")


def _with_interval_zone(before: Job, changes: dict[str, Any]) -> dict[str, Any]:
    """Returns the changes, in which an interval of whole days has the given time zone, or else keeps the job's."""
    if "cron" in changes or "run_at" in changes:
        return changes
    start = changes.get("start")
    every, zone = changes.get("every", before.every), changes.get("time_zone", before.time_zone)
    was_local = before.cron is not None and is_interval(before.cron) and "start" not in changes
    if (isinstance(start, datetime) or was_local) and keeps_local_time(every, zone):
        return changes | {"every": every, "time_zone": zone}
    if before.cron is None and (start is not None or changes.get("end")):
        # --tz only served to parse --start and --end.
        return {name: value for name, value in changes.items() if name != "time_zone"}
    return changes


def _without_default(option: click.Parameter) -> click.Parameter:
    """Returns a copy of the option whose help shows no default, since omitting it in `update` changes nothing."""
    if not isinstance(option, click.Option):
        return option
    changed = copy.copy(option)
    changed.show_default = False
    changed.help = re.sub(r" +\[[^\]]*\]\Z", "", option.help or "")
    return changed


# `update` reuses the options of `create`.
update.params += [_without_default(option) for option in create.params if option.name not in _NOT_SHARED]


def _unset_options(flags: Sequence[str]) -> list[str]:
    """Returns the parameter names for the values of --unset. Raises UsageError if an option is both given and unset."""
    context = click.get_current_context()
    for flag in flags:
        if context.get_parameter_source(UNSETTABLE[flag]) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--{flag} and --unset {flag} exclude each other")
    return [UNSETTABLE[flag] for flag in flags]


def _default_of(kind: type[JobSpec | RetryPolicy | Retention], name: str) -> Any:
    field = kind.__dataclass_fields__[name]
    return field.default if field.default_factory is dataclasses.MISSING else field.default_factory()


def _given_fields(options: dict[str, Any]) -> list[str]:
    """Returns the JobSpec fields that the options on the command line affect."""
    context = click.get_current_context()
    given = [name for name in options if context.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    fields = [FIELD_OF_OPTION.get(name, name) for name in given]
    if "run_at" in fields:
        fields.append("delay")
    if "cron" in fields:
        # --cron replaces all of the job's expressions, not only the first.
        fields.append("more_crons")
    return list(dict.fromkeys(fields))
