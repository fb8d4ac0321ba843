"""The leader's background loop that discards the dead letters that are older than `dead_letter_max_age`.

It proposes DiscardDeadLetters, as an operator's call does. That command ignores a dead letter whose replay has reached
the log first. Each command is one *slice* of a *pass* over all namespaces. The loop runs on the core thread.
"""

from typing import Protocol

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.raft.ports import Clock
from raftsched.state.results import Rejected, Result
from raftsched.store import id_columns

# The most dead letters that one slice examines, so that it applies in a few milliseconds.
LIMIT = 250
# The pauses after a slice, after a slice that failed, and after a pass.
SLICE_WAIT_S, FAILED_WAIT_S, PASS_WAIT_S = 0.01, 1.0, 2.0


class DeadLetterViews(Protocol):
    def old_dead_letters(self, until_ms: int, start: bytes, limit: int) -> tuple[list[int], bytes]: ...


class DeadLetterLoop:
    """Paces the discards, one command in flight at a time. `LeaderDuties` calls `poll` while this node leads."""

    def __init__(self, *, machine: DeadLetterViews, submit: Submit, clock: Clock, max_age_ms: int) -> None:
        """With a `max_age_ms` of 0, the loop does nothing."""
        self._machine, self._submit, self._clock, self._max_age_ms = machine, submit, clock, max_age_ms
        self._in_flight = False
        # The monotonic time at which the current pause ends.
        self._not_before_s = 0.0
        # The position of the next slice in the index of dead letters; empty between two passes.
        self._position = b""

    def poll(self, now_s: float) -> float | None:
        """Proposes the next slice if it is due. Returns the seconds until the next call, or None for no hurry."""
        if not self._max_age_ms or self._in_flight:
            return None
        if now_s >= self._not_before_s:
            until_ms = self._clock.wall_ms() - self._max_age_ms
            executions, self._position = self._machine.old_dead_letters(until_ms, self._position, LIMIT)
            if executions:
                self._in_flight = True
                discard = command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(executions))
                self._submit(command_pb2.Command(discard_dead_letters=discard), len(executions), self._on_result)
                return None
            self._not_before_s = now_s + self._wait_s
        return self._not_before_s - now_s

    @property
    def _wait_s(self) -> float:
        return SLICE_WAIT_S if self._position else PASS_WAIT_S

    def _on_result(self, result: Result) -> None:
        # A slice also fails if one of its jobs was deleted meanwhile. The next pass finds its other dead letters again.
        wait_s = FAILED_WAIT_S if isinstance(result, Rejected) else self._wait_s
        self._in_flight, self._not_before_s = False, self._clock.monotonic() + wait_s
