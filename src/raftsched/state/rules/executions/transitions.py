"""Precomputes the execution state table of model/transitions.py for each action of the state machine.

Each mapping, such as FAIL, gives the new status byte by the current state. A missing state means that the action is
illegal in that state.
"""

from collections.abc import Iterable
from functools import cache

import numpy as np

from raftsched.model.errors import IllegalTransition
from raftsched.model.transitions import (
    BEGAN_AND_FAILED,
    BEGAN_AND_FAILED_PERMANENTLY,
    BEGAN_AND_SNOOZED,
    BEGAN_AND_SUCCEEDED,
    FAILED_PERMANENTLY,
    TERMINAL,
    Event,
    ExecutionState,
    state_after,
)
from raftsched.store.arrays import Mask
from raftsched.store.executions.batch import ExecutionBatch


def _next_states(*paths: tuple[Event, ...]) -> dict[int, bytes]:
    """Maps each state to the status byte after the first of these event sequences that is legal in that state."""
    next_states = {}
    for state in ExecutionState:
        for path in paths:
            try:
                next_states[int(state)] = bytes((state_after(state, path),))
                break
            except IllegalTransition:
                continue
    return next_states


def status(state: ExecutionState) -> bytes:
    """The status byte of a state."""
    return bytes((state,))


def is_in(batch: ExecutionBatch, states: Iterable[int]) -> Mask:
    """Returns whether each execution is in one of these states. For a mapping below: whether its action is legal."""
    return _flags(*states).take(batch.records["status"])


@cache
def _flags(*states: int) -> Mask:
    return np.array([state in states for state in range(max(ExecutionState) + 1)])


IS_TERMINAL: frozenset[int] = frozenset(map(int, TERMINAL))

LEASE = _next_states((Event.LEASE,))
START = _next_states((Event.START,))
SUCCEED = _next_states(BEGAN_AND_SUCCEEDED, (Event.SUCCEED,))
FAIL = _next_states(BEGAN_AND_FAILED, (Event.FAIL,))
SNOOZE = _next_states(BEGAN_AND_SNOOZED, (Event.SNOOZE,))
# The event DEAD_LETTER comes after the last attempt, or while the execution waits in the ready queue.
DEAD_LETTER = _next_states(BEGAN_AND_FAILED_PERMANENTLY, FAILED_PERMANENTLY, (Event.DEAD_LETTER,))
RETRY = _next_states((Event.RETRY_DUE,))
DEFER = _next_states((Event.DEFER,))
LOSE = _next_states((Event.LEASE_LOST,))
RELEASE = _next_states((Event.RELEASE,))
CANCEL = _next_states((Event.CANCEL,))
# REVOKE cancels an execution in any unfinished state, even while a worker runs it.
REVOKE = _next_states((Event.REVOKE,), (Event.CANCEL,))
