"""The states of an execution, and the allowed transitions between them.

`EXECUTION_TRANSITIONS` is the whole state diagram. Any other transition raises IllegalTransition.
"""

from collections.abc import Iterable
from enum import IntEnum, auto

from raftsched.model.errors import IllegalTransition


class ExecutionState(IntEnum):
    """Numbered as raftsched.v1.ExecutionState. The numbers are stored on disk."""

    PENDING = 1
    LEASED = 2
    RUNNING = 3
    SUCCEEDED = 4
    FAILED = 5
    DEAD_LETTER = 6
    CANCELLED = 7
    SNOOZED = 8


class Event(IntEnum):
    """An event in an execution's life. The numbers are not stored."""

    # A worker leases the execution.
    LEASE = auto()
    # The handler has begun.
    START = auto()
    # The handler has returned.
    SUCCEED = auto()
    # The handler has failed or timed out. RETRY_DUE or DEAD_LETTER follows.
    FAIL = auto()
    # The handler has snoozed the execution, which is not a failure.
    SNOOZE = auto()
    # The backoff or the snooze has elapsed.
    RETRY_DUE = auto()
    # Attempts are exhausted, the failure was permanent, or it is too late for another attempt.
    DEAD_LETTER = auto()
    # The worker's session ended, or the lease never reached the worker.
    LEASE_LOST = auto()
    # The worker releases the lease without running the handler.
    RELEASE = auto()
    # A caller cancels the execution or its job. From LEASED, this happens only after the worker has dropped the
    # execution without starting it.
    CANCEL = auto()
    # The lease is revoked permanently: the job's overlap policy replaces the execution with the next occurrence, or the
    # execution is cancelled by force.
    REVOKE = auto()
    # The last child has ended after the parent's handler returned. SUCCEED or FAIL follows at once.
    CHILDREN_ENDED = auto()
    # Before the first lease: a job key or an overlap policy lets other work end first, or a create has postponed it.
    DEFER = auto()


EXECUTION_TRANSITIONS: dict[tuple[ExecutionState, Event], ExecutionState] = {
    (ExecutionState.PENDING, Event.LEASE): ExecutionState.LEASED,
    (ExecutionState.PENDING, Event.CANCEL): ExecutionState.CANCELLED,
    (ExecutionState.PENDING, Event.DEFER): ExecutionState.SNOOZED,
    (ExecutionState.LEASED, Event.START): ExecutionState.RUNNING,
    (ExecutionState.LEASED, Event.LEASE_LOST): ExecutionState.PENDING,
    (ExecutionState.LEASED, Event.RELEASE): ExecutionState.PENDING,
    (ExecutionState.LEASED, Event.CANCEL): ExecutionState.CANCELLED,
    (ExecutionState.LEASED, Event.REVOKE): ExecutionState.CANCELLED,
    (ExecutionState.RUNNING, Event.SUCCEED): ExecutionState.SUCCEEDED,
    (ExecutionState.RUNNING, Event.FAIL): ExecutionState.FAILED,
    (ExecutionState.RUNNING, Event.SNOOZE): ExecutionState.SNOOZED,
    (ExecutionState.RUNNING, Event.LEASE_LOST): ExecutionState.PENDING,
    (ExecutionState.RUNNING, Event.REVOKE): ExecutionState.CANCELLED,
    (ExecutionState.FAILED, Event.RETRY_DUE): ExecutionState.PENDING,
    (ExecutionState.SNOOZED, Event.RETRY_DUE): ExecutionState.PENDING,
    (ExecutionState.SNOOZED, Event.CHILDREN_ENDED): ExecutionState.RUNNING,
    (ExecutionState.SNOOZED, Event.CANCEL): ExecutionState.CANCELLED,
    (ExecutionState.PENDING, Event.DEAD_LETTER): ExecutionState.DEAD_LETTER,
    (ExecutionState.FAILED, Event.DEAD_LETTER): ExecutionState.DEAD_LETTER,
    (ExecutionState.FAILED, Event.CANCEL): ExecutionState.CANCELLED,
}

TERMINAL: frozenset[ExecutionState] = frozenset(
    {ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED}
)
# The states in which a worker holds the lease.
IN_FLIGHT = (ExecutionState.LEASED, ExecutionState.RUNNING)

# Sequences of events that one command applies together. A handler that ends before it was reported as started passes
# through RUNNING. An execution that has lost too many leases is treated as started and failed, because its handler may
# have begun.
BEGAN_AND_SUCCEEDED = (Event.START, Event.SUCCEED)
BEGAN_AND_FAILED = (Event.START, Event.FAIL)
BEGAN_AND_SNOOZED = (Event.START, Event.SNOOZE)
FAILED_PERMANENTLY = (Event.FAIL, Event.DEAD_LETTER)
BEGAN_AND_FAILED_PERMANENTLY = (Event.START, Event.FAIL, Event.DEAD_LETTER)


def next_state(state: ExecutionState, event: Event) -> ExecutionState:
    """Returns the state after `event`. Raises IllegalTransition if the event is not allowed in `state`."""
    try:
        return EXECUTION_TRANSITIONS[state, event]
    except KeyError:
        raise IllegalTransition(
            f"{event.name} is not possible while an execution is {state.name}", state=state.name, event=event.name
        ) from None


def state_after(state: ExecutionState, events: Iterable[Event]) -> ExecutionState:
    """Returns the state after a sequence of events. Raises IllegalTransition at the first that is not allowed."""
    for event in events:
        state = next_state(state, event)
    return state
