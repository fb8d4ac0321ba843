"""Flow control: decides how much credit a worker grants to the nodes, and how to split it among its streams.

Credit is the number of executions that the worker is willing to receive. The worker has one stream to each node, and a
*grant* is a message that raises one stream's credit. The aim is to keep every *slot* (the capacity to run one handler)
busy without leasing work that then waits on this worker. `Link` applies these decisions.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

# The worker prefetches about as many executions as its handlers finish in this time.
_WINDOW_S = 0.5
# When a worker runs out of work after at least this many executions in a row, a *pause* begins, which does not count
# towards `_WINDOW_S`. It lasts until the next lease arrives, but at most `_MAX_PAUSE_S`.
_MIN_BURST = 16
_MAX_PAUSE_S = 1.5
# How long `CreditPolicy.lower` lasts. Credit is lowered when executions wait for a free process, but it covers all
# handlers, so a longer time would starve those that need no process.
_LOWERED_S = 1.0
# A worker counts as high-throughput when its target (see `CreditPolicy`) is at least this many executions per slot.
# Such a worker saves up its free credit, and sends it in large *bulk grants*.
_HIGH_THROUGHPUT_PER_SLOT = 4
# Bounds on the size of a bulk grant. Smaller grants are not worth saving up for, and a larger one would not fit into
# one lease.
_MIN_BULK_GRANT = 128
_MAX_BULK_GRANT = 4_000
# The target is split into at least this many bulk grants, so that the executions of one grant run while the others are
# in flight.
_MIN_GRANTS_IN_FLIGHT = 3


class CreditPolicy:
    """Computes the target: the number of executions that the worker should have leased or requested.

    The target is `concurrency`, plus one for each execution that finished in the last half second, up to twice
    `concurrency`. If even more executions than that finished, the target is their number. With a concurrency of 10 it
    is 10 if nothing finished, 14 if 4 finished, 20 if 10 to 20 finished, and 500 if 500 finished. It never exceeds
    `limit`, unless `concurrency` does.

    The wait for the next lease after a burst is not part of the half second. Otherwise a busy cluster would look like
    slow handlers: the target would fall, and the smaller leases would make the cluster busier still.

    Only the event loop uses this class.
    """

    def __init__(self, *, concurrency: int, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._concurrency = concurrency
        self._limit = max(limit, concurrency)
        self._clock = clock
        # (time without pauses, total of finished executions at that time), oldest first. Invariant: the deque is never
        # empty, and after `target` at most its first sample is older than the window.
        self._samples: deque[tuple[float, int]] = deque([(clock(), 0)])
        # The length of all finished pauses, and when the current one began (None: there is none).
        self._paused_s = 0.0
        self._pause_began_s: float | None = None
        # The total of finished executions when the worker last had no work.
        self._completed_when_idle = 0
        # `_lowered` stands in for `concurrency` until the monotonic time `_lowered_until_s`.
        self._lowered = concurrency
        self._lowered_until_s = clock()

    def idle(self, completed: int) -> None:
        """Records that no execution is waiting or running. It may be called repeatedly."""
        if completed - self._completed_when_idle >= _MIN_BURST:
            self._pause_began_s = self._clock()
        self._completed_when_idle = completed

    def leased(self) -> None:
        """Records that a lease has arrived."""
        self._paused_s += self._current_pause_s()
        self._pause_began_s = None

    def _current_pause_s(self) -> float:
        return 0.0 if self._pause_began_s is None else min(self._clock() - self._pause_began_s, _MAX_PAUSE_S)

    def _now_s(self) -> float:
        return self._clock() - self._paused_s - self._current_pause_s()

    def lower(self, count: int, *, least: int) -> None:
        """Computes the target for a while as if the worker had `count` fewer slots, but no fewer than `least`.

        Calls add up, and all expire `_LOWERED_S` after the first.
        """
        if (now_s := self._clock()) >= self._lowered_until_s:
            self._lowered, self._lowered_until_s = self._concurrency, now_s + _LOWERED_S
        self._lowered = min(self._concurrency, max(self._lowered - count, least))

    def reset(self, completed: int) -> None:
        """Forgets the recent throughput, so that the target grows again from `concurrency`."""
        self._samples = deque([(self._now_s(), completed)])

    def target(self, completed: int) -> int:
        """Returns the current target. `completed` is the number of executions finished since the worker started."""
        now_s = self._now_s()
        samples = self._samples
        # One sample per 10 ms is precise enough, and bounds the size of the deque.
        if now_s - samples[-1][0] >= 0.01:
            samples.append((now_s, completed))
        while len(samples) > 1 and samples[1][0] <= now_s - _WINDOW_S:
            samples.popleft()
        recent = completed - samples[0][1]
        slots = self._lowered if self._clock() < self._lowered_until_s else self._concurrency
        # `recent` is the number of executions that finished in the last _WINDOW_S. With slow handlers it is about 0, so
        # the target is just the concurrency, and the worker prefetches nothing.
        return min(self._limit, max(slots + min(recent, slots), recent))


@dataclass(slots=True)
class StreamCredit:
    """The credit of one stream, as running totals since the stream connected. Only the event loop changes them.

    `granted` is the total that the worker has allowed the node to send, and `received` the total that has arrived.
    Invariant: `granted >= received`.
    """

    granted: int = 0
    received: int = 0

    @property
    def outstanding(self) -> int:
        return self.granted - self.received

    def receive(self, count: int) -> None:
        """Counts executions that have arrived.

        They may exceed the credit if it was withdrawn while they were in flight.
        """
        self.received += count
        self.granted = max(self.granted, self.received)


def bulk_grant_size(target: int, *, slots: int, streams: int) -> int:
    """Returns the smallest grant that a high-throughput worker sends on a stream, or 0 for any other worker.

    Each grant comes back as a lease, and finishing that lease frees the same amount of credit for the next grant.
    Without a minimum, small grants would therefore stay small, and each costs the cluster a separate lease command.
    """
    grants = max(streams, _MIN_GRANTS_IN_FLIGHT)
    # The part of the target beyond the slots is split evenly into `grants` grants. `distribute` rounds up, so the last
    # stream may get up to `grants` less than an even part. The minimum is lowered by that much, or the last stream
    # would get nothing.
    size = min((target - slots) // grants - grants, _MAX_BULK_GRANT)
    return size if size >= _MIN_BULK_GRANT and target >= _HIGH_THROUGHPUT_PER_SLOT * slots else 0


def distribute(free: int, stream_credits: Sequence[StreamCredit], *, least: int = 1) -> list[StreamCredit]:
    """Grants up to `free` more executions, so that the outstanding credit of the streams evens out.

    Returns the credits that were raised. None is raised by less than `least`, because each grant costs a message.
    """
    by_need = sorted(stream_credits, key=lambda credit: credit.outstanding)[: max(1, free // least)]
    level = _fill_level(free, by_need)
    raised: list[StreamCredit] = []
    for credit in by_need:
        grant = min(free, level - credit.outstanding)
        if grant < least:
            break
        credit.granted += grant
        free -= grant
        raised.append(credit)
    return raised


def _fill_level(free: int, by_need: Sequence[StreamCredit]) -> int:
    """Returns the outstanding credit, rounded up, that the lowest streams reach when `free` is used to level them.

    For example, outstanding credits of 0, 2 and 10 with `free=4` give 3. `by_need` is sorted in ascending order.
    """
    total = free
    for count, credit in enumerate(by_need, start=1):
        total += credit.outstanding
        level = -(-total // count)
        if count == len(by_need) or level <= by_need[count].outstanding:
            return level
    return 0
