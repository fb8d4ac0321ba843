"""Helpers for tests of jobs that tick every minute, and miss ticks."""

from raftsched.state.results import Fired
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, minute, minutely


def make(node: Node, *, cron: bool, ticks: int = 200, **settings: object) -> int:
    """Creates a job that ticks every minute, starting at minute 1."""
    if cron:
        (job,) = node.create(ticks_ms=minutely(ticks), **settings)
    else:
        (job,) = node.create(every_ms=MINUTE_MS, due_ms=minute(1), **settings)
    return job


def ran(node: Node, job: int) -> list[int]:
    """Returns the minutes that have an execution, oldest first."""
    return [(row.scheduled_for_ms - START_MS) // MINUTE_MS for row in reversed(node.executions_of(job))]


def skips(node: Node, job: int) -> list[tuple[int, int, int, int]]:
    """Returns the skipped ranges as (first minute, last minute, count, reason)."""
    return [
        ((first - START_MS) // MINUTE_MS, (last - START_MS) // MINUTE_MS, count, reason)
        for first, last, count, reason in node.skipped(job)
    ]


def fire_all(node: Node) -> int:
    """Fires until nothing is due, and returns the number of commands."""
    for commands in range(1, 1_000):
        result = node.fire()
        assert isinstance(result, Fired)
        if not result.more:
            node.check()
            return commands
    raise AssertionError("there is always more")
