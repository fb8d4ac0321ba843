"""`raftsched job update`: changes a job's settings, with the options of `job create`."""

import copy
import dataclasses
import re
from collections.abc import Sequence
from typing import Any

import click
from click.core import ParameterSource

from raftsched.cli.connection import Connection, connects
from raftsched.cli.help_sections import JobCommand
from raftsched.cli.jobs.commands import create, job_facts
from raftsched.cli.jobs.settings import FIELDS, GROUPS, chosen
from raftsched.cli.jobs.spec import checked_first, job_spec, read_payload
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import cell, local_time, print_json, shortened
from raftsched.cli.reading.names import JOB, chosen_job
from raftsched.cli.reading.scope import OneValue
from raftsched.cli.reading.values import GIVEN, Word, parse_zone
from raftsched.client import EtagMismatch, Job, JobSpec, Retention, RetryPolicy, SyncClient
from raftsched.client.messages.updates import ROUNDS

# These options of `job create` cannot be changed, or mean something else here.
_NOT_SHARED = ("handler", "namespace", "request_id", "wait", "nodes", "timeout_ms", "as_json", "depends_on", "rule")
# All others are fields of JobSpec by their own names.
FIELD_OF_OPTION = {"payload_file": "payload", "tz": "time_zone"} | {
    field.parameter: field.group or field.key for field in FIELDS
}
# These options stand for a part of their field.
PART_OF_OPTION = {field.parameter: field.key for field in FIELDS if field.group}
# A job always has a schedule, so these cannot be unset.
_SCHEDULES = ("run_at", "cron", "every")
# Facts of `job get` that are no settings.
_NO_SETTINGS = ("state", "next run", "last execution", "etag", "paused", "pause note", "waits")
# By the flag without its dashes.
UNSETTABLE = {
    max(option.opts, key=len).lstrip("-"): str(option.name)
    for option in create.params
    if isinstance(option, click.Option) and option.name not in (*_NOT_SHARED, *_SCHEDULES, "payload_file")
}


def _check(options: dict[str, Any]) -> None:
    _unset_options(options["unset"])
    # Without --tz, times are read later, in the job's own zone.
    _spec(options if options["tz"] else {**options, "start": None, "end": None}, b"")


@click.command("update", cls=JobCommand, epilog=EXIT_CODES_HELP)
@click.argument("job_id", metavar="JOB", type=JOB, required=False)
@click.option("--namespace", cls=OneValue, default="", help="Namespace of the job's name.")
@click.option("--handler", type=GIVEN, help="The function that a worker runs.")
@click.option("--etag", default="", help="Fail if the job has changed since `job get` showed this etag.")
@click.option(
    "--unset",
    type=Word(tuple(UNSETTABLE)),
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
    """Change the settings that are given; all others stay. The options are those of `job create`.

    A new --cron keeps the time zone, calendars, exclusions, start and end. An option that can be repeated, such as
    --label or --calendar, replaces its whole list. --unset takes a setting back to its default. A tick that is already
    due fires once under the old settings, and executions under way keep theirs.

    Without JOB, --name finds the job. With JOB, --name renames it.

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
    if connection.as_json:
        print_json(after)
        return
    click.echo(f"job {after.id} is {'unchanged' if after.etag == before.etag else 'changed'}", nl=False)
    click.echo(f", next run {local_time(after.next_run_time)}" if after.next_run_time else "")
    old = dict(job_facts(before))
    for name, value in job_facts(after):
        if name not in _NO_SETTINGS and value != old.get(name):
            click.echo(f"  {name}: {_shown(old.get(name))} -> {_shown(value)}")


def _shown(value: Any) -> str:
    return "none" if value in (None, "", b"", (), {}) else shortened(cell(value).plain)


def _spec(options: dict[str, Any], payload: bytes) -> JobSpec:
    keeps_schedule = all(options[name] in (None, ()) for name in _SCHEDULES)
    # Parts of the schedule that the job already has are read as those of some cron schedule.
    described = {**options, "cron": ("* * * * *",)} if keeps_schedule else options
    return job_spec("", payload, described)


def _changes(options: dict[str, Any], dropped: Sequence[str]) -> dict[str, Any]:
    """The arguments of `client.update`. Raises UsageError and BadParameter."""
    spec = _spec(options, read_payload(options["payload"], options["payload_file"]))
    changes = {name: getattr(spec, name) for name in _given_fields(options)}
    for name in dropped:
        field = FIELD_OF_OPTION.get(name, name)
        changes[field] = _default_of(JobSpec, field)
    for group in GROUPS.keys() & changes:
        parts = [PART_OF_OPTION[name] for name in dropped if FIELD_OF_OPTION.get(name) == group]
        changes[group] = {part: _default_of(GROUPS[group], part) for part in parts} | chosen(options, group)
    return changes


def _update(client: SyncClient, job_id: int, etag: str, changes: dict[str, Any]) -> tuple[Job, Job]:
    """The job before and after the change. The etag ensures that no other change lies between them."""
    for _ in range(ROUNDS):
        before = client.get(job_id, linearizable=True)
        wanted = dict(changes)
        if before.cron is None and "cron" not in changes and (changes.get("start") or changes.get("end")):
            # An interval has no zone: --tz only served to read these times.
            wanted.pop("time_zone", None)
        try:
            return before, client.update(job_id, etag=etag or before.etag, **wanted)
        except EtagMismatch:
            if etag:
                raise
    raise EtagMismatch("Others keep changing the job; try again.")


def _without_default(option: click.Parameter) -> click.Parameter:
    """The option as one whose absence changes nothing."""
    if not isinstance(option, click.Option):
        return option
    changed = copy.copy(option)
    changed.show_default = False
    changed.help = re.sub(r" +\[[^\]]*\]\Z", "", option.help or "")
    return changed


# The options of `create` also serve `update`.
update.params += [_without_default(option) for option in create.params if option.name not in _NOT_SHARED]


def _unset_options(flags: Sequence[str]) -> list[str]:
    """The names of the options that these stand for. Raises UsageError for one that is given as well."""
    context = click.get_current_context()
    for flag in flags:
        if context.get_parameter_source(UNSETTABLE[flag]) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--{flag} and --unset {flag} exclude each other")
    return [UNSETTABLE[flag] for flag in flags]


def _default_of(kind: type[JobSpec | RetryPolicy | Retention], name: str) -> Any:
    field = kind.__dataclass_fields__[name]
    return field.default if field.default_factory is dataclasses.MISSING else field.default_factory()


def _given_fields(options: dict[str, Any]) -> list[str]:
    """The fields of JobSpec that the command line says something about."""
    context = click.get_current_context()
    given = [name for name in options if context.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    fields = [FIELD_OF_OPTION.get(name, name) for name in given]
    if "run_at" in fields:
        fields.append("delay")
    if "cron" in fields:
        # The option is there for all expressions.
        fields.append("more_crons")
    return list(dict.fromkeys(fields))
