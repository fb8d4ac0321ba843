"""Scales down the product's backlog thresholds, so that 20 executions of one tenant behave like a million."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from unittest import mock

from raftsched.dispatch import fire_ahead, fire_loop, sweep_loop
from raftsched.state.scheduler import lanes

# The tenant whose jobs come in bursts, under a concurrency limit of one.
TENANT = "c"
# The bursts are limited, so that all work can finish in time after the faults end.
MOST_BURSTS = 8
BURST_EVERY_S = 3.0
BURST = (20, 30)
# The number of other tenants' jobs that are due with a burst or soon after it.
OTHERS = (4, 10)

_SMALL = (
    (lanes, "FULL", 4),
    (fire_ahead, "FULL", 4),
    (fire_ahead, "CHUNK_ROWS", 6),
    (fire_ahead, "SLICE_ROWS", 60),
    (fire_loop, "FIRE_LIMIT", 3),
    (fire_loop, "BURST_FIRE_LIMIT", 3),
    (fire_loop, "READY_ENOUGH", 8),
    (fire_loop, "BEHIND_MS", 20),
    (fire_loop, "BACKLOG_FROM", 4),
)


@contextmanager
def small_backlogs() -> Iterator[None]:
    """Patches the thresholds, so that a few rows count as a backlog."""
    with ExitStack() as stack:
        for module, name, value in _SMALL:
            stack.enter_context(mock.patch.object(module, name, value))
        yield


def small_sweeps() -> AbstractContextManager[object]:
    """Makes the sweeps of unused interned rows run back to back, in small steps."""
    waits = {"SCANNING_WAIT_S": 0.1, "REMOVING_WAIT_S": 0.1, "LEAST_PAUSE_S": 0.5, "PAUSE_PER_FRUITLESS_SLICE_S": 0.0}
    return mock.patch.multiple(sweep_loop, LIMIT=60, **waits)
