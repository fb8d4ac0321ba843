"""Backlogs of one tenant, as large for a simulated cluster as a million executions are for a real one: all that says
what is large is smaller."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from unittest import mock

from raftsched.dispatch import fire_ahead, fire_loop, sweep_loop
from raftsched.state.rules.firing import fire_order
from raftsched.state.scheduler import lanes, mixed_lanes, ready

# Whose jobs come in bursts, under a limit of one at a time.
TENANT = "c"
# So much has to be done in time once nothing is wrong any more.
MOST_BURSTS = 8
BURST_EVERY_S = 3.0
BURST = (20, 30)
# Of others, due with a burst or soon after.
OTHERS = (4, 10)

_SMALL = (
    (lanes, "FULL", 4),
    (fire_order, "FEW_LANES", 1),
    (ready, "MIXED_FROM", 1),
    (mixed_lanes, "MOST_MIXED", 12),
    (fire_ahead, "FULL", 4),
    (fire_ahead, "CHUNK_ROWS", 6),
    (fire_ahead, "STEP_ROWS", 60),
    (fire_loop, "FIRE_LIMIT", 3),
    (fire_loop, "READY_ENOUGH", 8),
    (fire_loop, "BEHIND_MS", 20),
)


@contextmanager
def small_backlogs() -> Iterator[None]:
    """A few rows are as many as otherwise thousands."""
    with ExitStack() as stack:
        for module, name, value in _SMALL:
            stack.enter_context(mock.patch.object(module, name, value))
        yield


def small_sweeps() -> AbstractContextManager[object]:
    """Sweeps follow each other at once, in small steps."""
    waits = {"LOOKING_WAIT_S": 0.1, "REMOVING_WAIT_S": 0.1, "LEAST_PAUSE_S": 0.5, "PAUSE_PER_LOOK_S": 0.0}
    return mock.patch.multiple(sweep_loop, LIMIT=60, **waits)
