"""Tracks linearizable reads while they wait (Raft's ReadIndex).

A read barrier completes once this node has applied everything that was committed anywhere before the barrier was
requested. This module does no I/O; read_rounds.py sends the messages.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain

from raftsched.model.errors import TooManyRequests


@dataclass(slots=True, eq=False)
class Read:
    """One waiting read. `done` is called once: with an index, or with None if the read timed out or failed."""

    done: Callable[[int | None], None]
    deadline_s: float
    # Whether this is a follower's request to the leader. Such a read completes as soon as its read index is confirmed,
    # because the follower itself waits until it has applied that index.
    is_remote: bool


class ReadBarriers:
    """The waiting reads of one node, by stage. `ReadRounds` and `Replica` call the methods.

    A read starts in `_new`. A leader moves it to `_in_round`, where it waits for a majority to acknowledge a heartbeat
    round. A follower moves it to `_requested`, where it waits for the leader's ReadReply. Both yield a read index, and
    the read waits in `_applying` until that index is applied.

    Only one round is in flight, and reads that arrive meanwhile share the next one. Likewise, a follower sends a second
    request only if the first gets no response in time. A response also serves the reads of all earlier requests.
    All of this runs on the core thread.

    Invariant: each read is in exactly one stage until its `done` is called.

    Invariant: a read gets its index only from a round or request that began after the read arrived. An older one could
    miss a write that was acknowledged before the read.
    """

    def __init__(self, *, max_waiting: int, timeout_s: float, resend_after_s: float) -> None:
        self._max_waiting = max_waiting
        self._timeout_s = timeout_s
        self._resend_after_s = resend_after_s
        # The reads that belong to no round or request yet, oldest first.
        self._new: list[Read] = []
        # The leader's round in flight: (round number, commit index when it began, reads). None if there is none.
        self._in_round: tuple[int, int, list[Read]] | None = None
        # The follower's outstanding requests, oldest first: the reads by request number. `_requested_s` is when the
        # last request was sent.
        self._requested: dict[int, list[Read]] = {}
        self._requested_s = -math.inf
        # Local reads with their read indexes, in the order in which they got them.
        self._applying: deque[tuple[int, Read]] = deque()

    def __len__(self) -> int:
        in_round = self._in_round[2] if self._in_round else []
        return len(self._new) + len(in_round) + sum(map(len, self._requested.values())) + len(self._applying)

    def __bool__(self) -> bool:
        return bool(self._new or self._applying or self._in_round or self._requested)

    @property
    def wants_round(self) -> bool:
        return bool(self._new or self._requested) and self._in_round is None

    def wants_request(self, now_s: float) -> bool:
        """Whether a follower should send a ReadRequest now: for new reads, or because its last request is overdue."""
        return now_s - self._requested_s >= self._resend_after_s if self._requested else bool(self._new)

    def add(self, done: Callable[[int | None], None], now_s: float, *, is_remote: bool = False) -> None:
        """Adds a read. Raises TooManyRequests."""
        if len(self) >= self._max_waiting:
            raise TooManyRequests()
        self._new.append(Read(done, now_s + self._timeout_s, is_remote))

    # --- on the leader ------------------------------------------------------------------------------------------------

    def begin_round(self, number: int, commit_index: int) -> None:
        """Assigns all reads that have no index yet to round `number`. Their read index will be `commit_index`."""
        self._in_round = (number, commit_index, [*chain(*self._requested.values()), *self._new])
        self._requested, self._new = {}, []

    def confirmed(self, number: int) -> None:
        """Records that a majority has acknowledged this node as the leader in round `number`."""
        if self._in_round is None or self._in_round[0] > number:
            return
        _, index, reads = self._in_round
        self._in_round = None
        self._wait_until_applied(index, reads)

    def leadership_lost(self) -> None:
        """Returns local reads to `_new`, for the next leader.

        Fails remote reads, whose followers retry by themselves.
        """
        if self._in_round is not None:
            self._new = self._in_round[2] + self._new
            self._in_round = None
        remote = [read for read in self._new if read.is_remote]
        self._new = [read for read in self._new if not read.is_remote]
        for read in remote:
            read.done(None)

    # --- on a follower ------------------------------------------------------------------------------------------------

    def on_request_sent(self, request_number: int, now_s: float) -> None:
        """Records that a ReadRequest with this number was sent for all new reads."""
        self._requested[request_number], self._requested_s = self._new, now_s
        self._new = []

    def on_reply(self, request_number: int, index: int) -> None:
        """Handles a ReadReply. Index 0 means that the responder could give no read index, so the request is retried."""
        while request_number in self._requested and index > 0:
            self._wait_until_applied(index, self._requested.pop(next(iter(self._requested))))
        self._drop_empty_requests()

    def leader_changed(self) -> None:
        self._requested_s = -math.inf

    def _drop_empty_requests(self) -> None:
        while self._requested and not self._requested[oldest := next(iter(self._requested))]:
            del self._requested[oldest]

    # --- on both ------------------------------------------------------------------------------------------------------

    def _wait_until_applied(self, index: int, reads: list[Read]) -> None:
        for read in reads:
            if read.is_remote:
                read.done(index)
            else:
                self._applying.append((index, read))

    def applied(self, index: int) -> None:
        """Completes the reads whose read index is at or below the applied `index`."""
        # The queue is in index order, except for a late response from an earlier leader. That read only waits a little
        # longer.
        while self._applying and self._applying[0][0] <= index:
            read_index, read = self._applying.popleft()
            read.done(max(read_index, index))

    def expire(self, now_s: float) -> None:
        # Expired reads should fail oldest first. A read that has progressed further is older, so the list starts with
        # the reads that only wait for entries to be applied, and ends with the new ones.
        waiting = [*(read for _, read in self._applying)]
        waiting += self._in_round[2] if self._in_round else []
        waiting += chain(*self._requested.values())
        waiting += self._new
        expired = {id(read) for read in waiting if read.deadline_s <= now_s}
        if not expired:
            return
        self._applying = deque(item for item in self._applying if id(item[1]) not in expired)
        self._new = [read for read in self._new if id(read) not in expired]
        if self._in_round is not None:
            number, index, reads = self._in_round
            self._in_round = (number, index, [read for read in reads if id(read) not in expired])
        for reads in self._requested.values():
            reads[:] = [read for read in reads if id(read) not in expired]
        self._drop_empty_requests()
        for read in waiting:
            if id(read) in expired:
                read.done(None)

    def fail_all(self) -> None:
        """Calls every `done` with None."""
        self.expire(float("inf"))
