"""Hands the outcomes of concurrent steps to the handler in the same order in every run (rule J18).

Each outcome has a *turn* in one queue. The journal's outcomes are there from the start, in the order in which the
handler first got them, and new ones join at the end.
"""

import asyncio
import heapq
import threading
import time
from collections import deque
from collections.abc import Sequence
from concurrent import futures
from dataclasses import dataclass, field

from raftsched.client.attempt.dedup import BlockingCalls, Calls
from raftsched.client.flows.journal import STEP, Identity, Journal, is_settled
from raftsched.client.flows.step_errors import stored_pause_ms
from raftsched.v1.child_pb2 import JournalEntry

# The time between two outcomes, in which the handler reacts to the first: iterations of the event loop, or a thread's
# sleep. An outcome takes up to three iterations through each `gather`, `wait` or `wait_for` around its step.
_REACTION_ITERATIONS = 10
_REACTION_S = 0.002
# How long the queue waits for a remembered step that the handler has not called, since changed code may never call it.
# The time that the first run let pass before that call is added, up to a limit.
_PATIENCE_S = 2
_LONGEST_IDLE_S = 60
_POLL_S = 1


@dataclass(eq=False, slots=True)
class Turn:
    """The place of one outcome in the queue."""

    # The `end_order` of a new outcome.
    number: int = 0
    # For a remembered outcome whose step this run has not called yet: how long to wait for that. Otherwise None.
    patience_s: float | None = None
    is_remembered: bool = False
    is_over: bool = False
    # Resolved when all earlier turns are over.
    is_due: futures.Future[None] = field(default_factory=futures.Future)


class Order:
    """The turns of one run. The handler's threads and asyncio tasks share it.

    Invariant: the first turn of `_queue` is due, and is not over.
    """

    def __init__(self, journal: Journal) -> None:
        # The number of outcomes that were handed over within the last `_REACTION_ITERATIONS`.
        self._recent = 0
        self._lock = threading.Lock()
        self._highest = max((entry.end_order for entry in journal.concurrent), default=0)
        # The remembered turns whose steps this run has not called.
        self._uncalled: dict[Identity, Turn] = {}
        # The other turns that are not over, with a future for their end.
        self._called: dict[Turn, futures.Future[None]] = {}
        ended_ms = 0
        for entry in _in_order(journal.concurrent):
            active_ms = max(ended_ms, journal.entries[max(entry.position - 1, 0)].start_time.ToMilliseconds())
            idle_s = min(max(entry.start_time.ToMilliseconds() - active_ms, 0) / 1000, _LONGEST_IDLE_S)
            self._uncalled[Identity.of(entry)] = Turn(patience_s=_PATIENCE_S + idle_s, is_remembered=True)
            ended_ms = _end_ms(entry)
        self._queue = deque(self._uncalled.values())
        self._advance()

    @property
    def is_reacting(self) -> bool:
        """Whether an async handler has just got an outcome, so that a cancellation now is its reaction to that."""
        return self._recent > 0

    @property
    def awaits_calls(self) -> bool:
        """Whether the journal has outcomes of steps that this run has yet to call."""
        return bool(self._uncalled)

    @property
    def has_outcomes(self) -> bool:
        """Whether a step has an outcome that the handler has yet to get."""
        return bool(self._called)

    def new_turn(self) -> Turn:
        """Queues an outcome that is about to be stored. The caller must `end` the turn."""
        with self._lock:
            self._highest += 1
            self._queue.append(turn := Turn(self._highest))
            self._advance()
            return self._call(turn)

    def remembered_turn(self, call: Identity) -> Turn | None:
        """Returns the turn of a remembered outcome, which the caller must `end`; None if it has none."""
        with self._lock:
            turn = self._uncalled.pop(call, None)
            return None if turn is None or turn.is_over else self._call(turn)

    async def wait(self, calls: Calls, turn: Turn, *, is_concurrent: bool) -> None:
        """Returns once the handler has got all earlier outcomes, and has had the time to react to them."""
        first, idle_s = None, 0
        is_behind = not turn.is_due.done()
        while not await _is_done(calls, turn.is_due, _POLL_S):
            with self._lock:
                idle_s = idle_s + _POLL_S if first is self._queue[0] else _POLL_S
                while (first := self._queue[0]).patience_s is not None and first.patience_s <= idle_s:
                    first.is_over = True
                    self._advance()
        if is_concurrent or is_behind:
            await let_react(calls)
            if not isinstance(calls, BlockingCalls):
                self._recent += 1
                self._count_down(_REACTION_ITERATIONS)

    def end(self, turn: Turn) -> None:
        """Lets the next outcome follow. Call it when the handler gets this one, or never will."""
        with self._lock:
            turn.is_over = True
            self._called.pop(turn).set_result(None)
            self._advance()

    async def catch_up(self, calls: Calls, *, only_remembered: bool = False) -> None:
        """Waits for the outcomes that are known, but not handed over. It precedes a call that ran beside no step."""
        while self._called:
            with self._lock:
                ends = (
                    end for turn, end in reversed(self._called.items()) if turn.is_remembered or not only_remembered
                )
                if (ended := next(ends, None)) is None:
                    return
            await _is_done(calls, ended, None)
            await let_react(calls)

    def _count_down(self, iterations: int) -> None:
        if iterations:
            asyncio.get_running_loop().call_soon(self._count_down, iterations - 1)
        else:
            self._recent -= 1

    def _call(self, turn: Turn) -> Turn:
        turn.patience_s = None
        self._called[turn] = futures.Future()
        return turn

    def _advance(self) -> None:
        while self._queue and self._queue[0].is_over:
            self._queue.popleft()
        if self._queue and not self._queue[0].is_due.done():
            self._queue[0].is_due.set_result(None)


def _in_order(concurrent: Sequence[JournalEntry]) -> list[JournalEntry]:
    """Returns the outcomes of concurrent steps that the handler gets from the journal. Not all may have a number."""
    outcomes = [
        one
        for one in concurrent
        if one.type == STEP and not one.nested and is_settled(one)
        if stored_pause_ms(one.error) is None
    ]
    numbered = sorted((one for one in outcomes if one.end_order), key=lambda one: one.end_order)
    return list(heapq.merge(sorted((one for one in outcomes if not one.end_order), key=_end_ms), numbered, key=_end_ms))


def _end_ms(entry: JournalEntry) -> int:
    return entry.end_time.ToMilliseconds()


async def _is_done(calls: Calls, future: futures.Future[None], timeout_s: float | None) -> bool:
    if not future.done():
        if isinstance(calls, BlockingCalls):
            futures.wait([future], timeout_s)
        else:
            await asyncio.wait([asyncio.wrap_future(future)], timeout=timeout_s)
    return future.done()


async def let_react(calls: Calls) -> None:
    """Gives the handler's other tasks or threads the time to come to their next calls."""
    if isinstance(calls, BlockingCalls):
        time.sleep(_REACTION_S)  # noqa: ASYNC251 - this coroutine runs in the handler's thread, without an event loop
    else:
        for _ in range(_REACTION_ITERATIONS):
            await asyncio.sleep(0)
