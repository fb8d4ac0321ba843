"""Flow control: decides how much credit a worker grants to the nodes.

Credit is the number of executions that the worker is willing to receive, and a *grant* is a message that raises one
stream's credit. The aim is to keep every *slot* (the capacity to run one handler) busy without leasing work that then
waits on this worker. `Link` applies these decisions.
"""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass

from raftsched.client.worker.waits import longest_wait_s
from raftsched.v1 import worker_pb2

# Prefetched work should last this many times as long as an exchange takes, and at least `_MIN_COVER_S`. It must start
# within `_WAIT_SHARE` of the time after which it would be released (waits.py).
_COVER_MARGIN = 1.25
_MIN_COVER_S = 0.1
_WAIT_SHARE = 0.75
# Handlers that claim their own starts wait for a commit each, and a lease in that commit nearly doubles its time. So
# their worker leases in blocks: it prefetches the whole executions that it can finish in this time.
_BLOCKS_COVER_S = 0.3
# Handlers that take this long on average get no prefetch.
_SLOW_HANDLER_S = 1.0
# The mean handler time covers at least this many handlers, two for each slot, and `_MIN_COVER_S` of all slots' time.
_MIN_SAMPLES = 32
# A finished handler, and the run timeout of a lease, count as recent for about this long.
_RECENT_S = 1.0
# Prefetching ends when no handler has finished for this long.
_BURST_OVER_S = 2.0
# A busy node may leave a worker idle for many exchange intervals. If that ended the prefetch, the smaller leases would
# make the node busier still. So beyond this interval, the two times above grow in proportion to it.
_BUSY_INTERVAL_S = 0.25
# How long `CreditPolicy.lower` lasts. Credit is lowered when executions wait for a free process. It covers all
# handlers, so a longer time would starve those that need no process.
_LOWERED_S = 1.0
# The most slots that a worker states.
MAX_SLOTS = 1_000_000


class CreditPolicy:
    """Computes the target: the number of executions that the worker should have leased or requested.

    The target is `concurrency`, plus what the slots can finish during one exchange. For example, 16 slots with handlers
    of 200 ms finish 80 executions a second. If an exchange takes 0.4 s, the worker prefetches for 0.5 s, and the target
    is 16 + 40. It never exceeds `limit`, unless `concurrency` does.

    The rate comes from the time for which slots were occupied, and not from the throughput. Otherwise a busy cluster
    would look like slow handlers: the target would fall, and the smaller leases would make the cluster busier still.

    Only the event loop uses this class.
    """

    def __init__(self, *, concurrency: int, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._concurrency = concurrency
        self._limit = limit
        self._clock = clock
        # The totals that `observe` got when a handler had last finished, and the time of that call.
        self._finished = 0
        self._occupied_s = 0.0
        self._finished_s = clock()
        # The exchange interval that `target` last got.
        self._interval_s = 0.0
        # A number of handlers, and the slot time that they took. Both are scaled down as newer handlers are added.
        self._samples = 0.0
        self._samples_s = 0.0
        # The exponentially decaying number of finished handlers. It bounds the prefetch, so that a few quick jobs do
        # not make the worker ask for thousands.
        self._recent = 0.0
        # The shortest time for which a recent lease may wait for a slot, and when that lease arrived.
        self._wait_s = math.inf
        self._leased_s = clock()
        # `_lowered` stands in for `concurrency` until the monotonic time `_lowered_until_s`.
        self._lowered = concurrency
        self._lowered_until_s = clock()

    @property
    def mean_handler_s(self) -> float:
        """The slot time that a recent handler has taken on average; 0 if it is unknown."""
        return self._samples_s / self._samples if self._samples else 0.0

    def set_concurrency(self, concurrency: int) -> None:
        """Changes the number of slots, and keeps what is known about the handlers."""
        self._concurrency = concurrency
        self._lowered = min(self._lowered, concurrency)

    def observe(self, finished: int, occupied_s: float) -> None:
        """Takes the running totals of the handlers that have finished without failing, and `RunnerPool.occupied_s`.

        A failure thus adds slot time but no handler, so quick failures do not raise the prefetch.
        """
        if not (count := finished - self._finished):
            return
        now_s = self._clock()
        quiet_s = self._quiet_s(now_s)
        self._recent = count + (self._recent * math.exp(-quiet_s / _RECENT_S) if quiet_s < _BURST_OVER_S else 0.0)
        samples = self._samples + count
        # The lower bound avoids divisions by zero. The upper one lets the mean recover soon after a very long handler.
        took_s = max(self._samples_s + occupied_s - self._occupied_s, 1e-9)
        took_s = min(took_s, 2 * _SLOW_HANDLER_S * (samples + self._concurrency))
        wanted = max(_MIN_SAMPLES, 2 * self._concurrency)
        kept = min(1.0, max(wanted / samples, _MIN_COVER_S * self._concurrency / took_s))
        self._samples, self._samples_s = samples * kept, took_s * kept
        self._finished, self._occupied_s, self._finished_s = finished, occupied_s, now_s

    def _quiet_s(self, now_s: float) -> float:
        return (now_s - self._finished_s) / max(1, self._interval_s / _BUSY_INTERVAL_S)

    def leased(self, shortest_run_timeout_ms: int) -> None:
        """Records that a lease has arrived. A timeout of 0 means none."""
        now_s, wait_s = self._clock(), longest_wait_s(shortest_run_timeout_ms)
        if wait_s <= self._wait_s or now_s - self._leased_s > _RECENT_S:
            self._wait_s, self._leased_s = wait_s, now_s

    def lower(self, count: int, *, least: int) -> None:
        """Computes the target for a while as if the worker had `count` fewer slots, but no fewer than `least`.

        Calls add up, and all expire `_LOWERED_S` after the first.
        """
        if (now_s := self._clock()) >= self._lowered_until_s:
            self._lowered, self._lowered_until_s = self._concurrency, now_s + _LOWERED_S
        self._lowered = min(self._concurrency, max(self._lowered - count, least))

    def reset(self) -> None:
        """Forgets the handlers that have finished, so that the target grows again from `concurrency`."""
        self._samples = self._samples_s = self._recent = 0.0

    def target(self, *, interval_s: float = 0.0, confirm_s: float = 0.0, in_blocks: bool = False) -> int:
        """Returns the current target, given the node's exchange interval and the time that it takes to confirm."""
        now_s, mean_s, wait_s = self._clock(), self.mean_handler_s, min(self._wait_s, _SLOW_HANDLER_S)
        slots = self._lowered if now_s < self._lowered_until_s else self._concurrency
        self._interval_s = interval_s
        if self._quiet_s(now_s) >= _BURST_OVER_S:
            self._recent = 0.0
        if not 0 < mean_s < wait_s or not self._recent:
            return slots
        # A slot that becomes free just after an exchange waits for the Confirm, the interval, and then the lease.
        cover_s = min(max(_COVER_MARGIN * (interval_s + 2 * confirm_s), _MIN_COVER_S), _WAIT_SHARE * wait_s)
        prefetch = math.ceil(self._concurrency / mean_s * cover_s)
        if in_blocks:
            prefetch = max(prefetch, int(self._concurrency / mean_s * min(_BLOCKS_COVER_S, _WAIT_SHARE * wait_s)))
        return min(max(self._limit, self._concurrency), slots + min(prefetch, int(self._recent)))


@dataclass(slots=True)
class StreamCredit:
    """The credit of one stream, as running totals since the stream connected. Only the event loop changes them.

    `granted` is the total that the worker has allowed the node to send, and `received` the total that has arrived.
    Invariant: `granted >= received`.
    """

    granted: int = 0
    received: int = 0
    # The latest `Credit.prefetch`.
    prefetch: int = 0
    # The same three for the slot pool. Here a lease that was in flight can raise `pool_received` above `pool_granted`.
    pool_granted: int = 0
    pool_received: int = 0
    pool_prefetch: int = 0
    # The worker's slots, as last stated on this stream.
    slots: int = 0

    @property
    def outstanding(self) -> int:
        return self.granted - self.received

    def receive(self, count: int, *, is_pooled: bool = False) -> None:
        """Counts executions that have arrived.

        They may exceed the credit if it was withdrawn while they were in flight.
        """
        self.received += count
        self.pool_received += count * is_pooled
        self.granted = max(self.granted, self.received)

    def change(self, outstanding: int, *, prefetch: int = 0, slots: int | None = None) -> worker_pb2.WorkerMessage:
        """Raises or lowers the outstanding credit, and returns the message that the caller must send."""
        message = worker_pb2.WorkerMessage()
        credit = message.credit
        credit.withdraw = outstanding < self.outstanding
        credit.total = self.granted = self.received + outstanding
        credit.prefetch = self.prefetch = prefetch
        credit.pool_total, credit.pool_prefetch = self.pool_granted, self.pool_prefetch
        if slots is not None:
            credit.slots, self.slots = min(slots, MAX_SLOTS), slots
        return message
