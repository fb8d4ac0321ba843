"""Admission control for single creates: how many a node works on at once, who is next, and who is refused.

The window bounds the creates in a round, so senders cannot starve workers. Calls beyond it wait before any work is done
for them, in one queue for each namespace. The namespaces share the window equally, by start-time fair queueing.
"""

import asyncio
import logging
import math
from dataclasses import dataclass, field

from raftsched.model.errors import TooManyRequests

logger = logging.getLogger(__name__)

# A call's *cost* is its number of jobs, plus one for each of this many bytes.
BYTES_PER_COST = 4_096
# Calls are admitted while the cost of those in progress is below this.
WINDOW = 500
# One call counts for at most this much of the window, so that a large one does not make all others wait.
LARGEST_SHARE = WINDOW // 2
# The bounds of all queues together. With the window, they leave room for other calls within the interceptor's limit.
MAX_WAITING_CALLS = 1_200
MAX_WAITING_COST = 10_000
# A call waits for at most this long, and this part of its timeout. The rest is for the work.
LONGEST_WAIT_S = 2.0
_WAIT_FRACTION = 0.5
# The time for the retry is twice the present wait, within these bounds.
_RETRY_AFTER_MS = 200, 3_000
_WARN_EVERY_S = 10.0


@dataclass(slots=True, eq=False)
class _Call:
    cost: int
    since_s: float
    # Resolves to whether the call is admitted.
    verdict: asyncio.Future[bool]


@dataclass(slots=True, eq=False)
class _Queue:
    # The virtual time at which the first call may start. It advances by the cost of each admitted call.
    turn: int
    cost: int = 0
    # An ordered set, oldest first.
    calls: dict[_Call, None] = field(default_factory=dict)


class Admission:
    """The admitted and the waiting calls of one node. Only the event loop uses it.

    Invariants: calls wait only while the window is full, and no queue is empty.
    """

    def __init__(self) -> None:
        self._admitted_cost = 0
        self._queues: dict[str, _Queue] = {}
        self._waiting_calls = self._waiting_cost = 0
        # The virtual time: the turn of the latest call that was admitted from a queue.
        self._turn = 0
        self._warned_s = -math.inf

    def try_enter(self, cost: int) -> bool:
        """Admits a call unless it would have to wait. If it is admitted, `leave` must follow."""
        if self._admitted_cost >= WINDOW:
            return False
        self._admitted_cost += cost if cost < LARGEST_SHARE else LARGEST_SHARE
        return True

    async def enter(self, namespace: str, cost: int, timeout_s: float) -> None:
        """Returns when the call is admitted, after which `leave` must follow. Raises TooManyRequests."""
        if self.try_enter(cost):
            return
        loop = asyncio.get_running_loop()
        now_s, most_s = loop.time(), min(LONGEST_WAIT_S, timeout_s * _WAIT_FRACTION)
        if self._wait_s(namespace, now_s) > most_s / 2:
            raise self._refusal(namespace, now_s)
        call = _Call(cost, now_s, loop.create_future())
        self._enqueue(namespace, call)
        timer = loop.call_later(most_s, self._dequeue, namespace, call)
        try:
            is_admitted = await call.verdict
        except asyncio.CancelledError:
            self._dequeue(namespace, call)
            if not call.verdict.cancelled() and call.verdict.result():
                self.leave(cost)
            raise
        finally:
            timer.cancel()
        if not is_admitted:
            raise self._refusal(namespace, loop.time())

    def leave(self, cost: int) -> None:
        self._admitted_cost -= cost if cost < LARGEST_SHARE else LARGEST_SHARE
        while self._queues and self._admitted_cost < WINDOW:
            namespace, queue = min(self._queues.items(), key=lambda item: item[1].turn)
            call = next(iter(queue.calls))
            if not call.verdict.cancelled():
                self._turn, queue.turn = queue.turn, queue.turn + call.cost
                self._admitted_cost += min(call.cost, LARGEST_SHARE)
                call.verdict.set_result(True)
            self._dequeue(namespace, call)

    def _enqueue(self, namespace: str, call: _Call) -> None:
        """Adds a call. Beyond the bounds, refuses the newest calls of the namespace that has queued the most."""
        # A new queue starts behind the virtual time. Otherwise a stream of new ones could keep that from advancing.
        queue = self._queues.setdefault(namespace, _Queue(self._turn + call.cost))
        queue.calls[call] = None
        self._count(queue, call, 1)
        while self._waiting_calls > MAX_WAITING_CALLS or self._waiting_cost > MAX_WAITING_COST:
            largest, queue = max(self._queues.items(), key=lambda item: item[1].cost)
            self._dequeue(largest, next(reversed(queue.calls)))

    def _dequeue(self, namespace: str, call: _Call) -> None:
        """Removes a call if it still waits, and refuses it unless it has a verdict."""
        if (queue := self._queues.get(namespace)) and call in queue.calls:
            del queue.calls[call]
            self._count(queue, call, -1)
            if not queue.calls:
                del self._queues[namespace]
        if not call.verdict.done():
            call.verdict.set_result(False)

    def _count(self, queue: _Queue, call: _Call, sign: int) -> None:
        queue.cost += sign * call.cost
        self._waiting_cost += sign * call.cost
        self._waiting_calls += sign

    def _wait_s(self, namespace: str, now_s: float) -> float:
        """Returns how long the oldest call of the namespace has waited."""
        return now_s - next(iter(queue.calls)).since_s if (queue := self._queues.get(namespace)) else 0.0

    def _refusal(self, namespace: str, now_s: float) -> TooManyRequests:
        if now_s >= self._warned_s + _WARN_EVERY_S:
            self._warned_s = now_s
            logger.warning("refusing creates beyond this node's capacity", extra={"waiting": self._waiting_calls})
        least_ms, most_ms = _RETRY_AFTER_MS
        wanted_ms = 2_000 * self._wait_s(namespace, now_s)
        after_ms = min(max(least_ms, int(wanted_ms)), most_ms)
        message = f"This node gets more jobs than it can create; try again in {after_ms} ms."
        return TooManyRequests(message, retry_after_ms=str(after_ms))
