"""Helpers that build the HealthProblem messages of the health report, and limit how many of each kind it shows."""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from raftsched.api.jobs.messages import optional_timestamp
from raftsched.model.error_patterns import cause_line
from raftsched.model.failure_groups import LINE_MAX_LENGTH
from raftsched.v1.cluster_pb2 import HealthProblem

T = TypeVar("T")

MAX_PER_KIND = 5


def problem(
    kind: str, summary: str, next_step: str, command: str = "", *, since_ms: int = 0, error: str = "", **fields: Any
) -> HealthProblem:
    """Builds a HealthProblem. It is flagged as severe unless `fields` has `severe=False`.

    `kind` is a HealthProblemKind name without its prefix. `command` is the CLI command to suggest, without the leading
    "raftsched".
    """
    return HealthProblem(
        kind=f"HEALTH_PROBLEM_KIND_{kind}",
        summary=summary,
        next_step=next_step,
        command=command and f"raftsched {command}",
        since_time=optional_timestamp(since_ms or None),
        error=cause_line(error)[:LINE_MAX_LENGTH],
        **{"severe": True} | fields,
    )


def first_few(
    causes: Sequence[T], describe: Callable[[T], HealthProblem], noun: str, command: str
) -> list[HealthProblem]:
    """Returns at most MAX_PER_KIND problems for `causes`. If there are more causes, the last problem counts the rest.

    `noun` is the plural that names the causes, and `command` is the command that lists them all.
    """
    if len(causes) <= MAX_PER_KIND:
        return list(map(describe, causes))
    shown = list(map(describe, causes[: MAX_PER_KIND - 1]))
    summary = f"There are {len(causes) - len(shown):,} more {noun}."
    rest = HealthProblem(kind=shown[0].kind, summary=summary, next_step="List them.", command=f"raftsched {command}")
    rest.severe = shown[-1].severe
    return [*shown, rest]
