"""`raftsched job update`: changes what its options name, which are those of `job create`."""

import copy
import dataclasses
import re
from collections.abc import Sequence
from typing import Any

import click
from click.core import ParameterSource

from raftsched.cli.connection import Connection, connects
from raftsched.cli.failures import EXIT_CODES_HELP
from raftsched.cli.job_commands import chosen_retention, chosen_retry, create, job_spec, read_payload
from raftsched.cli.output import local_time, print_json
from raftsched.cli.values import GIVEN, WholeNumber, Word
from raftsched.client import Backoff, JobSpec, Retention, RetryPolicy

# What `job create` takes and cannot be changed, or means something else here.
_NOT_SHARED = ("handler", "namespace", "request_id", "nodes", "timeout_ms", "as_json", "depends_on", "rule")
# All others are fields of JobSpec by their own names.
FIELD_OF_OPTION = {
    "payload_file": "payload",
    "tz": "time_zone",
    "keep_for": "retention",
    "keep_last": "retention",
    "max_attempts": "retry",
    "initial_backoff": "retry",
    "max_backoff": "retry",
    "backoff_multiplier": "retry",
    "backoff_jitter": "retry",
    "backoff": "retry",
    "max_elapsed": "retry",
    "no_retry_on": "retry",
}
# Those that stand for a part of their field, by its name there.
PART_OF_OPTION = {
    "keep_for": "max_age",
    "keep_last": "max_executions",
    "max_attempts": "max_attempts",
    "initial_backoff": "initial_backoff",
    "max_backoff": "max_backoff",
    "backoff_multiplier": "multiplier",
    "backoff_jitter": "jitter",
    "backoff": "backoff",
    "max_elapsed": "max_elapsed",
    "no_retry_on": "non_retryable_errors",
}
# A schedule is replaced as a whole.
_OF_SCHEDULE = ("run_at", "cron", "every", "start", "end", "exclude", "gap", "fold", "calendars", "tz")
# By the flag without its dashes.
UNSETTABLE = {
    max(option.opts, key=len).lstrip("-"): str(option.name)
    for option in create.params
    if isinstance(option, click.Option) and option.name not in (*_NOT_SHARED, *_OF_SCHEDULE, "payload_file")
}
# With a new schedule, which replaces the old one as a whole, what is not said is by default.
_WITH_DEFAULTS = ("tz", "gap", "fold")


@click.command("update", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=WholeNumber(1))
@click.option("--handler", type=GIVEN, help="The function that a worker runs.")
@click.option("--etag", default="", help="Of `job get`: fail if the job has changed since.")
@click.option(
    "--unset",
    type=Word(tuple(UNSETTABLE)),
    multiple=True,
    metavar="OPTION",
    help="What the option of this name says is as if it had never been given, such as start-deadline; repeat for"
    " several.",
)
@connects
def update(
    connection: Connection, job_id: int, handler: str | None, etag: str, unset: tuple[str, ...], **options: Any
) -> None:
    """Change the settings that are given; all others stay. The options are those of `job create`.

    Labels, and a schedule with all that belongs to it, are replaced as a whole. --unset takes a setting back to its
    default. A tick that is already due fires
    under the old settings, once; executions under way keep those that they were fired with.

    \b
    Examples:
      raftsched job update 42 --cron "0 3 * * *" --tz Europe/Berlin
      raftsched job update 42 --priority 7 --max-attempts 10 --etag 5f0c7d3a91b2e846
      raftsched job update 42 --unset start-deadline --unset jitter
    """
    payload = read_payload(options["payload"], options["payload_file"])
    spec = job_spec("", payload, options)
    changes = {name: getattr(spec, name) for name in _given_fields(options)}
    if handler is not None:
        changes["handler"] = handler
    dropped = _unset_options(unset)
    for name in dropped:
        field = FIELD_OF_OPTION.get(name, name)
        changes[field] = _default_of(JobSpec, field)
    if not changes:
        alone = ": --tz goes with a --cron, --run-at or other time" if options["tz"] else ": name at least one setting"
        raise click.UsageError(f"nothing to change{alone}")
    with connection.client() as client:
        if "retry" in changes or "retention" in changes:
            stored = client.get(job_id, linearizable=True)
            if "retry" in changes:
                parts = _default_parts(RetryPolicy, "retry", dropped) | chosen_retry(options)
                if parts.get("backoff", Backoff.EXPONENTIAL) is not Backoff.EXPONENTIAL:
                    # That of before goes with the exponential backoff that it was for.
                    parts.setdefault("multiplier", RetryPolicy().multiplier)
                changes["retry"] = dataclasses.replace(stored.retry, **parts)
            if "retention" in changes:
                parts = _default_parts(Retention, "retention", dropped) | chosen_retention(options)
                changes["retention"] = dataclasses.replace(stored.retention, **parts)
        changed = client.update(job_id, etag=etag, **changes)
    if connection.as_json:
        print_json(changed)
        return
    click.echo(f"job {changed.id} is changed", nl=False)
    click.echo(f", next run {local_time(changed.next_run_time)}" if changed.next_run_time else "")


def _without_default(option: click.Parameter) -> click.Parameter:
    """The option as one whose absence changes nothing."""
    if not isinstance(option, click.Option) or option.name in _WITH_DEFAULTS:
        return option
    changed = copy.copy(option)
    changed.show_default = False
    changed.help = re.sub(r" +\[[^\]]*\]\Z", "", option.help or "")
    return changed


# Whatever a job is created with can be changed by the same words.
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


def _default_parts(kind: type[RetryPolicy | Retention], of: str, names: Sequence[str]) -> dict[str, Any]:
    """Of the parts of a field those that are unset, with their defaults."""
    parts = [PART_OF_OPTION[name] for name in names if FIELD_OF_OPTION.get(name) == of]
    return {part: _default_of(kind, part) for part in parts}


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
    else:
        # The zone is that of the times.
        fields = [name for name in fields if name != "time_zone"]
    return list(dict.fromkeys(fields))
