"""The filter options that select jobs, executions and dead letters.

A decorated command receives the given options as one dictionary, `where`, whose keys are the SDK's filter arguments.
"""

import functools
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.parsing.names import JOB, QUEUE
from raftsched.cli.parsing.scope import OneValue, required_labels
from raftsched.cli.parsing.times import parse_past_ms
from raftsched.cli.parsing.values import (
    NON_EMPTY,
    PAIR,
    ZONE,
    Keyword,
    enum_choice,
    local_zone_name,
    parse_zone,
    wall_clock_ms,
)
from raftsched.cli.printing.output import to_json_value
from raftsched.client import ExecutionState, JobState
from raftsched.client.messages.fields import EPOCH

Command = Callable[..., None]
# Maps the name of an SDK filter argument to its flag and to the settings of its click option.
Options = dict[str, tuple[str, dict[str, Any]]]

ARGUMENT_ADVICE = (
    "--arg needs the whole path, such as order.id, or a position, such as 0; --text finds a value anywhere"
)
_STATES_HELP = "repeat for several. Running includes leased, and failed includes dead_letter."


class _JobStateWord(Keyword):
    """A choice of job states. If it is given an execution state instead, its error suggests --last."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        word = str(value).lower()
        if word not in self.choices and word in enum_choice(ExecutionState).choices:
            self.fail(f"{word} is a state of runs; use --last {word} to match jobs by their last run", param, ctx)
        return super().convert(value, param, ctx)


def _option(flag: str, metavar: str | None, text: str, **settings: Any) -> tuple[str, dict[str, Any]]:
    return flag, {
        "cls": click.Option if settings.get("multiple") else OneValue,
        "metavar": metavar,
        "help": text,
        "type": NON_EMPTY,
        **settings,
    }


def _switch(flag: str, text: str) -> tuple[str, dict[str, Any]]:
    return flag, {"is_flag": True, "help": text}


_SHARED: Options = {
    "namespace": _option(
        "--namespace", None, "Namespace to work in, or '*' for all.  [default: the token's, or default]", type=str
    ),
    "arguments": _option(
        "--arg",
        "NAME=VALUE",
        "Match an argument's exact value: order_id=4711, order.id=4711, or 0=4711 by position. Repeatable.",
        type=PAIR,
        multiple=True,
    ),
    "text": _option("--text", None, "Match a part of the job's name, step, handler, key or payload, in any case."),
    "payload_contains": _option(
        "--payload-contains", None, "Match a part of the payload. Unlike --arg, order_id=4711 also finds 47110."
    ),
    "key": _option("--key", "KEY", "Match this job key."),
    "name_contains": _option("--search", None, "Match a part of the job's name only, in upper or lower case."),
    "search_steps": _switch("--search-steps", "Let --search match 'workflow / step' too. The list commands always do."),
    "handler": _option("--handler", None, "Match this handler."),
    "queue": _option("--queue", None, "Match this queue.", type=QUEUE),
    "labels": _option("--label", "KEY=VALUE", "Match this label; repeat to require several.", type=PAIR, multiple=True),
    "parent_job_id": _option("--parent", "JOB", "Match the direct children of this job.", type=JOB),
}
_JOBS: Options = {
    **_SHARED,
    "state": _option("--state", None, "Match jobs in this state.", type=_JobStateWord(enum_choice(JobState).choices)),
    "recurring": _switch("--recurring", "Match jobs with a cron or an interval, and their downstream jobs."),
    "last_outcome": _option(
        "--last",
        None,
        f"Match the state of the job's last run; {_STATES_HELP}",
        type=enum_choice(ExecutionState),
        multiple=True,
    ),
    "retrying": _switch("--retrying", "Match jobs whose last run has failed, and waits for its retry."),
}
_DEAD_LETTERS: Options = {
    **_SHARED,
    "job": _option("--job", "JOB", "Match one job, by its id or name.", type=JOB),
    "since": _option(
        "--since", "TIME", "Match executions last changed at or after this time: '12h', 'yesterday 22:00'."
    ),
    "until": _option("--until", "TIME", "Match executions last changed before this time."),
    "tz": _option("--tz", "ZONE", "Time zone of times without an offset.  [default: this machine's]", type=ZONE),
    "error_class": _option("--error-class", "CLASS", "Match this class of error, such as TimeoutError."),
    "error_contains": _option("--error", None, "Match a part of the error's text, in upper or lower case."),
    "failure_group": _option("--group", "ID", "Match a group of similar failures; see `raftsched failures`."),
}
_EXECUTIONS: Options = {
    "state": _option(
        "--state", None, f"Match this state; {_STATES_HELP}", type=enum_choice(ExecutionState), multiple=True
    ),
    "retrying": _switch("--retrying", "Match executions that have failed, and wait for their retry."),
    **_DEAD_LETTERS,
}


def job_filter_options(function: Command) -> Command:
    return _with_options(function, _JOBS)


def job_list_options(function: Command) -> Command:
    """Adds the options of `job_filter_options`, but accepts an empty --handler or --queue, which matches all jobs.

    An empty value often comes from an unset shell variable. Matching all jobs is harmless for a list, but would be
    dangerous for a command that changes them.
    """
    lenient = {name: (_JOBS[name][0], _JOBS[name][1] | {"type": str}) for name in ("handler", "queue")}
    return _with_options(function, _JOBS | lenient)


def dead_letter_filter_options(function: Command) -> Command:
    return _with_options(function, _DEAD_LETTERS)


def execution_filter_options(function: Command) -> Command:
    return _with_options(function, _EXECUTIONS)


def as_options(where: Mapping[str, Any]) -> list[str]:
    """Converts a dead-letter filter back to options. Times become absolute, so the options stay valid later."""
    words: list[str] = []
    for name, value in where.items():
        flag, _ = _DEAD_LETTERS[name]
        if value is True:
            words.append(flag)
            continue
        for text in map("=".join, value.items()) if isinstance(value, dict) else [str(to_json_value(value))]:
            words += (flag, text)
    return words


def _with_options(function: Command, options: Options) -> Command:
    @functools.wraps(function)
    def with_filter(*arguments: Any, **named: Any) -> None:
        given = {name: value for name in options if (value := named.pop(name))}
        zone = given.pop("tz", None)
        if "search_steps" in given and "name_contains" not in given:
            raise click.UsageError("--search-steps goes with --search")
        function(*arguments, where={name: _value(name, value, zone) for name, value in given.items()}, **named)

    command: Command = with_filter
    for name, (flag, settings) in reversed(options.items()):
        command = click.option(flag, name, **settings)(command)
    return command


def _value(name: str, value: Any, zone: ZoneInfo | None) -> Any:
    match name:
        case "labels":
            return required_labels(value)
        case "arguments":
            if len(dict(value)) < len(set(value)):
                raise click.BadParameter("takes one value for each name", param_hint="--arg")
            return dict(value)
        case "since" | "until":
            return past_time(value, zone, f"--{name}")
        case "state" if isinstance(value, str):
            return JobState(value.upper())
        case "state" | "last_outcome":
            return [ExecutionState(word.upper()) for word in value]
    return value


def past_time(text: str, zone: ZoneInfo | None, option: str) -> datetime:
    """Parses a time option for which "12h" means 12 hours ago. Raises BadParameter."""
    try:
        return EPOCH + timedelta(milliseconds=parse_past_ms(text, zone or _local_zone(), wall_clock_ms()))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint=option) from None


def _local_zone() -> ZoneInfo | None:
    """Returns this machine's time zone, or None if it is unknown. A time without an offset then needs --tz."""
    try:
        return parse_zone(local_zone_name())
    except click.UsageError:
        return None
