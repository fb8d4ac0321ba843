"""The ack buffer: batches a worker's results, sends them to the cluster, and resends them until they are confirmed.

Successes travel in Ack messages, and failures and snoozes in Fail messages. A node responds with Confirm once a quorum
has stored the message. The *send window* (`SendWindow`) limits the bytes that are sent but not yet confirmed. The
buffer is in memory only: if the worker's session with the cluster ends before a result is confirmed, that execution
runs again.
"""

import asyncio
import logging
import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import filterfalse, islice
from typing import Protocol

from raftsched.client.messages.failure_reports import Report
from raftsched.client.messages.results import VALUE_TYPES, encoding_of
from raftsched.client.worker import sentry
from raftsched.client.worker.exchanges import FULL_EXCHANGE
from raftsched.client.worker.failures import LAPSE_REPORT
from raftsched.client.worker.fragments import MAX_WHOLE_BYTES
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.stalled_reports import LARGE_BYTES, STALLED_AFTER_S, ReportWatch
from raftsched.client.worker.stopping import StoppingHandlers
from raftsched.v1 import worker_pb2

logger = logging.getLogger("raftsched.client.worker.outbox")

# Results are batched for this long, because one message and its Raft entry cost the cluster as much as a
# hundred executions.
_FLUSH_AFTER_S = 0.002
# While more results are about to follow (see `is_streaming`), a flush is delayed by up to this long. It is cheapest for
# the cluster if one message acknowledges a whole lease block.
_MAX_LINGER_S = 0.05
# The buffer is flushed when it has this many results.
_FLUSH_AT = 2_000
# The buffer is also flushed when its results or its error texts reach this size. Messages stay small because a
# heartbeat cannot overtake a message that is being sent, and because a proxy may close a stream after 1 MiB.
_FLUSH_AT_BYTES = 32 * 1024
_MAX_WINDOW_BYTES = 1 << 20
# With this much waiting to be sent, no further handler should start.
_FULL_BYTES = 32 << 20
_FLUSH_FAILURES_AT = 1_000
# Error texts force a flush only when they also fill this fraction of the send window. On a fast connection the window
# is large, so a Fail may exceed `_FLUSH_AT_BYTES`.
_ERRORS_WINDOW_FRACTION = 0.25
# A live node sends a Confirm within 5 s, with the flag `retry` if it has no quorum. A longer silence means that the
# node is gone.
_CONFIRM_TIMEOUT_S = 6.0
_MAX_CONFIRM_TIMEOUT_S = 30.0
_RETRY_AFTER_S = 0.2
_LOGGED_IDS = 20
# A result waits for the next exchange only until this long before its run timeout. The cluster counts the timeout from
# the lease, and a busy node delays both the lease and the result.
_TIMEOUT_MARGIN_S = 0.5
# The weight of a new sample in `AckBuffer.confirm_s`, and the largest sample, so that an outage is soon forgotten.
_CONFIRM_WEIGHT = 0.25
_MAX_CONFIRM_SAMPLE_S = 1.0

MIN_WINDOW_BYTES = 32 * 1024
# A confirmation is late if it takes this fraction of the heartbeat interval longer than the fastest one.
_DELAY_FRACTION = 0.2


class Route(Protocol):
    """A stream to a node, as seen by code that only sends on it."""

    def send(self, message: worker_pb2.WorkerMessage, *, is_repeat: bool = False) -> None:
        """Queues the message without blocking. The caller may change the message afterwards."""


# Picks the stream to send on, avoiding the given stream if possible. Returns None when no node is connected.
ChooseRoute = Callable[[Route | None], Route | None]


@dataclass(slots=True)
class _ResultMessage:
    """An Ack, Fail or ClaimStarts message that has not been confirmed yet."""

    message: worker_pb2.WorkerMessage
    # Each lease block that has results in the message, with the number of those results. `executions` is their sum.
    blocks: list[tuple[HeldLeaseBlock, int]]
    executions: int
    # The size of the results, error texts and notes (output and progress). The ids and times are not counted: they are
    # small, and the number of executions that the worker leases bounds them.
    size_bytes: int
    # The stream and the monotonic time of the last send; None and 0 before the first.
    route: Route | None = None
    sent_s: float = 0.0
    # The message is resent at this time, `timeout_s` after the last send. Each timeout doubles `timeout_s`.
    overdue_at_s: float = 0.0
    timeout_s: float = _CONFIRM_TIMEOUT_S
    # Gets the Confirm, if anybody waits for that. Such a message is never merged with another.
    response: asyncio.Future[worker_pb2.Confirm] | None = None
    made_s: float = field(default_factory=lambda: time.monotonic())

    def outcomes(self) -> Iterator[tuple[int, int]]:
        """Yields the fencing token and the execution id of each result."""
        yield from ((failure.token, failure.execution_id) for failure in self.message.fail.failures)
        yield from ((lease.token, each) for lease in self.message.ack.leases for each in lease.execution_ids)


@dataclass(slots=True)
class ResultCounts:
    """Running totals of a worker's results. They outlive its sessions; `WorkerStats` explains the fields."""

    succeeded: int = 0
    failed: int = 0
    snoozed: int = 0
    confirmed: int = 0
    stale: int = 0


class SendWindow:
    """Congestion control: limits the result bytes in flight, so that heartbeats are not delayed.

    A result is in flight until a node confirms that the cluster has stored it. Heartbeats use the same streams, and
    cannot overtake data in socket and proxy buffers. The window therefore starts small. It doubles per round trip of
    prompt confirmations, which arrive about as fast as the fastest one so far, and halves per round trip of late ones.

    Only `AckBuffer` uses it, on the event loop. Every `sent` is followed by one `confirmed` or `lost` of the same size.

    Invariant: `MIN_WINDOW_BYTES <= size_bytes <= largest_bytes`. The bytes in flight may exceed `size_bytes`, because
    the window can shrink and the last message may have any size.
    """

    def __init__(self, *, largest_bytes: int, heartbeat_interval_s: float) -> None:
        # The size of the window, and the total size of the messages that are sent but neither confirmed nor lost.
        self.size_bytes = MIN_WINDOW_BYTES
        self._in_flight_bytes = 0
        self._largest_bytes = largest_bytes
        self._delay_s = heartbeat_interval_s * _DELAY_FRACTION
        # The shortest round trip so far.
        self._fastest_s = math.inf

    @property
    def free_bytes(self) -> int:
        """The unused part of the window. While it is above 0, one more message of any size may be sent."""
        return max(0, self.size_bytes - self._in_flight_bytes)

    def sent(self, size_bytes: int) -> None:
        self._in_flight_bytes += size_bytes

    def confirmed(self, size_bytes: int, after_s: float) -> None:
        """Records a confirmation that arrived `after_s` after its message was sent, and adjusts the window."""
        self._fastest_s = min(self._fastest_s, after_s)
        if after_s > self._fastest_s + self._delay_s:
            self.size_bytes = max(self.size_bytes - size_bytes // 2, MIN_WINDOW_BYTES)
        elif 2 * self._in_flight_bytes >= self.size_bytes:
            # The window grows only if it was at least half full. Otherwise the round trip says nothing about bandwidth.
            self.size_bytes = min(self.size_bytes + min(size_bytes, self.size_bytes), self._largest_bytes)
        self._in_flight_bytes -= size_bytes

    def lost(self, size_bytes: int) -> None:
        """Records a message that will not be confirmed. The window resets, because congestion may be the cause."""
        self._in_flight_bytes -= size_bytes
        self.size_bytes = MIN_WINDOW_BYTES


class AckBuffer:
    """Buffers the results of one session until the cluster confirms them. Only the event loop uses it.

    A result passes through three stages:

    1. Buffered: in its lease block's `done_` columns or in `_failures`, until the next flush builds a message.
    2. Waiting: in a message in `_waiting`, until there is a stream and free space in the send window. A new message
       whose `size_bytes` is 0 needs only a stream.
    3. In flight: in a message in `_sent`, until its Confirm arrives. A timeout, a lost stream or a Confirm with `retry`
       moves the message back to the front of `_waiting`.

    Invariant: `pending` counts the results in stage 1, and `unconfirmed` those in stages 2 and 3. A message is in
    either `_waiting` or `_sent`, never in both.

    Invariant: `_waiting_bytes` is the total size of `_waiting`. Until `close`, the window's in-flight bytes are the
    total size of `_sent`.

    Args:
        on_resolved: Called with a block and the number of its results that were just confirmed. That includes *stale*
            results, which the cluster rejected because their leases had ended.
        on_flush: Called whenever the worker may be able to request more work.
        on_ready: Called when the batching delay is over, and again if `send_by_s` moves. The owner must then call
            `flush` by that time. Without it, the buffer flushes at once.
        is_streaming: Called with the number of buffered results, and returns whether more are about to follow. While it
            returns True, the flush is delayed, by up to `_MAX_LINGER_S`.
        is_idle: Whether no further result is expected. If so, and no message is in flight, a result is sent without the
            batching delay.
        release: Sends a Release, for a stopping handler that has ended.
    """

    def __init__(
        self,
        *,
        choose_route: ChooseRoute,
        on_resolved: Callable[[HeldLeaseBlock, int], None],
        on_flush: Callable[[], None],
        counts: ResultCounts,
        on_ready: Callable[[], None] | None = None,
        heartbeat_interval_s: float = 2.5,
        is_streaming: Callable[[int], bool] = lambda _count: False,
        is_idle: Callable[[], bool] = lambda: False,
        release: Callable[[int, Sequence[int]], None] = lambda _token, _executions: None,
    ) -> None:
        self.counts = counts
        self.stopping = StoppingHandlers(release)
        self.stalls = ReportWatch()
        self.pending = 0
        self.unconfirmed = 0
        # The number of checkpoints of output, in all three stages.
        self.unconfirmed_checkpoints = 0
        # Whether the batching delay is over, so that the buffered results and notes wait only for the owner's `flush`.
        self.is_ready = False
        # The monotonic time by which they must be sent, whatever the node's pace.
        self.send_by_s = math.inf
        # The smoothed time from a send to its Confirm.
        self.confirm_s = 0.0
        self._on_ready = on_ready or self.flush
        self._choose_route = choose_route
        self._on_resolved = on_resolved
        self._on_flush = on_flush
        self._is_streaming = is_streaming
        self._is_idle = is_idle
        # The lease blocks that have buffered successes, that is, whose `done_ids` is not empty.
        self._dirty: list[HeldLeaseBlock] = []
        # The bytes buffered for the next Ack and for the next Fail, including notes.
        self._result_bytes = 0
        self._error_bytes = 0
        # The buffered failures and snoozes, as (block, execution id, started_ms, ended_ms, report).
        self._failures: list[tuple[HeldLeaseBlock, int, int, int, Report]] = []
        # Callbacks for failures that may be confirmed as dead letters, by (fencing token, execution id).
        self._watched: dict[tuple[int, int], Callable[[], None]] = {}
        # Notes (output and progress) for the next Ack and for the next Fail.
        self._ack_notes: list[worker_pb2.Note] = []
        self._fail_notes: list[worker_pb2.Note] = []
        # The messages in flight, by the sequence number of their last send.
        self._sent: dict[int, _ResultMessage] = {}
        # The messages that wait for a stream, or for free space in the send window.
        self._waiting: deque[_ResultMessage] = deque()
        self._waiting_bytes = 0
        self._window = SendWindow(largest_bytes=_MAX_WINDOW_BYTES, heartbeat_interval_s=heartbeat_interval_s)
        # The last sequence number used. Ack and Fail share one sequence across all streams.
        self._sequence = 0
        # The timer of the batching delay. It stays set after it has fired, until the next flush.
        self._timer: asyncio.TimerHandle | None = None
        # The future that `wait_confirmed` awaits. It resolves when no message is waiting or in flight.
        self._confirmed: asyncio.Future[None] | None = None
        # Set for a moment at each Confirm, and at the end.
        self._progressed = asyncio.Event()
        # Set by `close`, and never cleared. Nothing is sent afterwards.
        self._closed = False

    @property
    def is_backed_up(self) -> bool:
        """Whether results are produced faster than they can be sent: more bytes wait than fit into the send window."""
        return self._waiting_bytes > self._window.size_bytes

    @property
    def is_full(self) -> bool:
        return self._waiting_bytes >= _FULL_BYTES

    async def wait_confirmed(self) -> None:
        """Flushes the buffer, and returns when every message is confirmed."""
        self.flush()
        while self._sent or self._waiting:
            self._confirmed = asyncio.get_running_loop().create_future()
            await self._confirmed

    def unconfirmed_leases(self) -> set[tuple[int, int]]:
        """Returns the fencing token and the execution id of each result that is flushed, but not confirmed."""
        return {outcome for one in (*self._sent.values(), *self._waiting) for outcome in one.outcomes()}

    async def wait_for(self, leases: set[tuple[int, int]]) -> None:
        """Returns when these of the `unconfirmed_leases` are confirmed, or the buffer is closed."""
        while leases and not leases.isdisjoint(self.unconfirmed_leases()):
            await self._progressed.wait()

    def ask(self, claims: worker_pb2.ClaimStarts) -> asyncio.Future[worker_pb2.Confirm]:
        """Sends the claims at once, and again until they are confirmed. `close` cancels the future."""
        response: asyncio.Future[worker_pb2.Confirm] = asyncio.get_running_loop().create_future()
        if self._closed:
            response.cancel()
        else:
            self._send_new(_ResultMessage(worker_pb2.WorkerMessage(claim_starts=claims), [], 0, 0, response=response))
        return response

    def succeeded(
        self, block: HeldLeaseBlock, execution_id: int, started_ms: int, ended_ms: int, result: bytes = b""
    ) -> None:
        """Buffers a success. This is on the hot path of every execution."""
        if not block.done_ids:
            self._dirty.append(block)
            self._send_before_timeout(block)
        block.done_ids.append(execution_id)
        block.done_started_ms.append(started_ms)
        block.done_ended_ms.append(ended_ms)
        if result or block.done_results or type(result) in VALUE_TYPES:
            self._add_result(block, result)
        self.pending += 1
        if self.pending >= _FLUSH_AT or self._result_bytes >= _FLUSH_AT_BYTES:
            self.flush()
        elif self._timer is None:
            self._start_timer()
        elif self.pending == FULL_EXCHANGE:
            self._send_by(-math.inf)

    def failed(self, block: HeldLeaseBlock, execution_id: int, started_ms: int, ended_ms: int, report: Report) -> None:
        """Buffers a failure or a snooze."""
        self._failures.append((block, execution_id, started_ms, ended_ms, report))
        self._error_bytes += len(report.error)
        self.pending += 1
        self._send_before_timeout(block)
        if self._timer is None:
            self._start_timer()
        elif len(self._failures) >= _FLUSH_FAILURES_AT or (
            self._error_bytes >= _FLUSH_AT_BYTES
            and self._error_bytes >= self._window.size_bytes * _ERRORS_WINDOW_FRACTION
        ):
            self.flush()

    def watch(self, block: HeldLeaseBlock, execution_id: int, on_dead_letter: Callable[[], None]) -> None:
        """Calls `on_dead_letter` if the cluster confirms this execution's failure as a dead letter. Used for Sentry."""
        if not self._closed:
            self._watched[block.token, execution_id] = on_dead_letter

    def is_watched(self, block: HeldLeaseBlock, execution_id: int) -> bool:
        return (block.token, execution_id) in self._watched

    def add_note(self, note: worker_pb2.Note, *, precedes_failure: bool) -> None:
        """Buffers a note, that is, an attempt's output or progress.

        An attempt's last note must travel in the same message as its outcome, which the caller adds next. With
        `precedes_failure` the note goes into the next Fail, and otherwise into the next Ack. So does a large note,
        because only an Ack can be sent in fragments (rule W59).
        """
        if self._closed:
            return
        if max(self._result_bytes, self._error_bytes) >= _FLUSH_AT_BYTES:
            self.flush()
        self.unconfirmed_checkpoints += note.output_kind == worker_pb2.OUTPUT_KIND_CHECKPOINT
        size_bytes = note.ByteSize()
        if precedes_failure and size_bytes <= MAX_WHOLE_BYTES:
            self._fail_notes.append(note)
            self._error_bytes += size_bytes
        else:
            self._ack_notes.append(note)
            self._result_bytes += size_bytes
        if self._timer is None:
            self._start_timer()

    def unconfirmed_outputs(self) -> list[worker_pb2.Note]:
        """Returns the final notes that the cluster may not have, each attempt's in order."""
        messages = [one.message for one in (*self._sent.values(), *self._waiting)]
        notes = [note for one in messages for note in (*one.ack.notes, *one.fail.notes)]
        notes += self._ack_notes + self._fail_notes
        finals = (note for note in notes if note.output_kind == worker_pb2.OUTPUT_KIND_FINAL)
        return sorted(finals, key=lambda note: note.omitted_bytes + len(note.output_head) + len(note.output))

    def flush(self) -> None:
        """Builds messages from the buffered results, and sends them as far as the window allows."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.is_ready, self.send_by_s = False, math.inf
        if self._closed:
            return
        if self._dirty or self._ack_notes:
            self._send_new(self._take_completed())
        if self._failures:
            self._send_new(self._take_failures())
        self.pending = self._result_bytes = self._error_bytes = 0
        self._on_flush()

    def confirm(self, route: Route, confirm: worker_pb2.Confirm) -> None:
        """Handles a node's Confirm.

        If the message has been resent since, only the Confirm of the latest send counts.
        """
        sent = self._sent.get(confirm.sequence)
        if sent is None or sent.route is not route:
            return
        if confirm.retry:
            self.stalls.on_progress()
            self._retry_later(confirm.sequence)
            return
        del self._sent[confirm.sequence]
        if sent.response is not None and not sent.response.done():
            sent.response.set_result(confirm)
        stale = len(confirm.stale_execution_ids)
        self.counts.confirmed += sent.executions - stale
        self.counts.stale += stale
        if stale:
            logger.info(
                "%d results were rejected as stale: their leases had expired, timed out or been cancelled",
                stale,
                extra={"executions": list(confirm.stale_execution_ids[:_LOGGED_IDS])},
            )
        self._settle(sent, confirm)
        for block, count in sent.blocks:
            self._on_resolved(block, count)
        after_s = time.monotonic() - sent.sent_s
        self.confirm_s += (min(after_s, _MAX_CONFIRM_SAMPLE_S) - self.confirm_s) * _CONFIRM_WEIGHT
        self._window.confirmed(sent.size_bytes, after_s)
        self._move_on()

    def on_renewed(self, elapsed_s: float) -> None:
        """Gives up the reports that are stalled (rule W60). `elapsed_s` is how long the cluster was in contact."""
        oldest_s = min((one.made_s for one in (*self._sent.values(), *self._waiting)), default=math.inf)
        if not self.stalls.on_renewed(oldest_s, elapsed_s):
            return
        now_s = time.monotonic()
        old = [one for one in (*self._sent.values(), *self._waiting) if one.made_s <= now_s - STALLED_AFTER_S]
        # Small reports may only be stuck behind large ones.
        least_bytes = LARGE_BYTES if any(one.size_bytes >= LARGE_BYTES for one in old) else 0

        def is_lost(one: _ResultMessage) -> bool:
            is_needed = one.response is not None or any(block.has_at_most_once for block, _ in one.blocks)
            return one.made_s <= now_s - STALLED_AFTER_S and one.size_bytes >= least_bytes and not is_needed

        lost = [*filter(is_lost, self._waiting)]
        self._waiting = deque(filterfalse(is_lost, self._waiting))
        self._waiting_bytes -= sum(one.size_bytes for one in lost)
        for sequence in [sequence for sequence, sent in self._sent.items() if is_lost(sent)]:
            lost.append(self._sent.pop(sequence))
            self._window.lost(lost[-1].size_bytes)
        if lost:
            count = sum(one.executions for one in lost)
            logger.error("reports do not reach the cluster, though heartbeats do: giving up %d results", count)
            self.stalls.on_gave_up(now_s)
        for sent in lost:
            self._give_up(sent)
        self._move_on()

    def _give_up(self, sent: _ResultMessage) -> None:
        self._settle(sent, worker_pb2.Confirm())
        for block, count in sent.blocks:
            if block.unresolved == count:
                self._on_resolved(block, count)
        # Heartbeats still list the tokens of the other blocks, so the cluster would not take these executions back.
        held = {block.token: block for block, _ in sent.blocks if block.unresolved}
        for token, execution_id in sent.outcomes():
            if token in held:
                self.failed(held[token], execution_id, held[token].received_ms, int(time.time() * 1000), LAPSE_REPORT)

    def _settle(self, sent: _ResultMessage, confirm: worker_pb2.Confirm) -> None:
        """Ends the bookkeeping of a message that is neither waiting nor in flight any more."""
        self.unconfirmed -= sent.executions
        self._progressed.set()
        self._progressed.clear()
        if self.unconfirmed_checkpoints:
            kinds = [note.output_kind for note in sent.message.ack.notes]
            self.unconfirmed_checkpoints -= kinds.count(worker_pb2.OUTPUT_KIND_CHECKPOINT)
        if self._watched:
            self._end_watches(sent.message.fail, confirm)
        self.stopping.confirmed(sent.message.fail)

    def _move_on(self) -> None:
        """Uses the space that has become free in the window, and wakes `wait_confirmed` if nothing is left."""
        if self._waiting:
            self._send_waiting()
            self._on_flush()
        if self._confirmed is not None and not (self._sent or self._waiting or self._confirmed.done()):
            self._confirmed.set_result(None)

    def restart_timeouts(self, route: Route) -> None:
        """Call it when the node has sent a receipt for a fragment, and so is still working on a message."""
        self.stalls.on_progress()
        for sent in self._sent.values():
            if sent.route is route:
                sent.overdue_at_s = time.monotonic() + sent.timeout_s

    def route_lost(self, route: Route) -> None:
        """Resends the messages that were in flight on a stream that has ended."""
        self._resend([sequence for sequence, sent in self._sent.items() if sent.route is route])

    def route_gained(self) -> None:
        """Sends the messages that were waiting for a stream."""
        self._send_waiting()

    def has_unconfirmed_on(self, route: Route, since_s: float = math.inf) -> bool:
        """Whether a message on this stream is unconfirmed, and its timeout began before `since_s`."""
        return any(sent.route is route and sent.overdue_at_s - sent.timeout_s < since_s for sent in self._sent.values())

    def resend_overdue(self) -> None:
        """Resends the messages that were not confirmed in time, on another stream if possible."""
        now_s = time.monotonic()
        for sequence, sent in list(self._sent.items()):
            if now_s >= sent.overdue_at_s:
                sent.timeout_s = min(sent.timeout_s * 2, _MAX_CONFIRM_TIMEOUT_S)
                self._resend([sequence])

    def close(self) -> int:
        """Discards everything, because the session is over. Returns the number of unconfirmed results."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        forgotten = self.pending + self.unconfirmed
        for sent in (*self._sent.values(), *self._waiting):
            if sent.response is not None:
                sent.response.cancel()
        self._progressed.set()
        self._dirty.clear()
        self._failures.clear()
        self._watched.clear()
        self.stopping.clear()
        self._ack_notes.clear()
        self._fail_notes.clear()
        self._sent.clear()
        self._waiting.clear()
        self._waiting_bytes = self.pending = self.unconfirmed = 0
        if self._confirmed is not None and not self._confirmed.done():
            self._confirmed.set_result(None)
        return forgotten

    def _end_watches(self, fail: worker_pb2.Fail, confirm: worker_pb2.Confirm) -> None:
        dead = {(lease.token, execution_id) for lease in confirm.dead_letters for execution_id in lease.execution_ids}
        for failure in fail.failures:
            attempt = failure.token, failure.execution_id
            if (on_dead_letter := self._watched.pop(attempt, None)) is not None and attempt in dead:
                on_dead_letter()

    def _add_result(self, block: HeldLeaseBlock, result: bytes) -> None:
        """Appends a result to `block.done_results` and `block.done_encodings`.

        Those lists stay empty until a success has a result. They are then padded with empty results for the earlier
        successes, so that they line up with `done_ids`.
        """
        if not block.done_results:
            block.done_results = [b""] * (len(block.done_ids) - 1)
            block.done_encodings = [encoding_of(b"")] * len(block.done_results)
        # The slice is plain `bytes`. The garbage collector tracks instances of a subclass, and keeping thousands of
        # them would trigger collections of the application's whole heap.
        block.done_results.append(result[:])
        block.done_encodings.append(encoding_of(result))
        self._result_bytes += len(result)

    def _send_before_timeout(self, block: HeldLeaseBlock) -> None:
        if timeout_ms := block.shortest_run_timeout_ms:
            self._send_by(block.received_s + timeout_ms / 1000 - _TIMEOUT_MARGIN_S)

    def _send_by(self, time_s: float) -> None:
        if time_s < self.send_by_s:
            self.send_by_s = time_s
            if self.is_ready:
                self._on_ready()

    def _start_timer(self) -> None:
        wait_s = 0.0 if not self._sent and self._is_idle() else _FLUSH_AFTER_S
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(wait_s, self._end_delay_or_linger, loop.time() + _MAX_LINGER_S)

    def _end_delay_or_linger(self, until_s: float) -> None:
        loop = asyncio.get_running_loop()
        if loop.time() < until_s and self._is_streaming(self.pending):
            self._timer = loop.call_later(_FLUSH_AFTER_S, self._end_delay_or_linger, until_s)
            self._on_flush()
        else:
            self.is_ready = True
            self._on_ready()

    def _take_completed(self) -> _ResultMessage:
        message = worker_pb2.WorkerMessage()
        blocks: list[tuple[HeldLeaseBlock, int]] = []
        executions = 0
        for block in self._dirty:
            count = len(block.done_ids)
            if logger.isEnabledFor(logging.DEBUG):
                logger.debug("done", extra={"token": block.token, "executions": list(block.done_ids)})
            message.ack.leases.add(
                token=block.token,
                execution_ids=block.done_ids,
                started_ms=block.done_started_ms,
                ended_ms=block.done_ended_ms,
                results=block.done_results,
                result_encodings=block.done_encodings,
            )
            block.done_ids, block.done_started_ms, block.done_ended_ms = [], [], []
            block.done_results, block.done_encodings = [], []
            blocks.append((block, count))
            executions += count
        self._dirty.clear()
        if self._ack_notes:
            message.ack.notes.extend(self._ack_notes)
            self._ack_notes.clear()
        self.counts.succeeded += executions
        return _ResultMessage(message, blocks, executions, self._result_bytes)

    def _take_failures(self) -> _ResultMessage:
        message = worker_pb2.WorkerMessage()
        add, snoozed = message.fail.failures.add, 0
        for block, execution_id, started_ms, ended_ms, report in self._failures:
            failure = add(
                token=block.token,
                execution_id=execution_id,
                started_ms=started_ms,
                ended_ms=ended_ms,
                error=report.error,
            )
            failure.MergeFromString(
                _kind_fields(report.classes, report.permanent, report.retry_after_ms, report.snooze, report.cancels)
            )
            snoozed += report.snooze
        self.stopping.flag(message.fail)
        message.fail.wants_dead_letters = sentry.is_active()
        message.fail.notes.extend(self._fail_notes)
        self._fail_notes.clear()
        blocks = Counter([failed[0] for failed in self._failures])
        self._failures.clear()
        self.counts.snoozed += snoozed
        self.counts.failed += blocks.total() - snoozed
        return _ResultMessage(message, list(blocks.items()), blocks.total(), self._error_bytes)

    def _send_new(self, sent: _ResultMessage) -> None:
        self.unconfirmed += sent.executions
        if not sent.size_bytes and self._send(sent):
            return
        self._waiting_bytes += sent.size_bytes
        if sent.response is not None or not self._merge_into_waiting(sent):
            self._waiting.append(sent)
        self._send_waiting()

    def _merge_into_waiting(self, new: _ResultMessage) -> bool:
        """Merges `new` into the last waiting message of the same kind if it fits, and returns whether it did.

        Without merging, an outage would leave thousands of small messages. Sending them all at once would exceed the
        node's limit on messages per second, and the node would close the stream.
        """
        kind = new.message.WhichOneof("message")
        # A flush adds at most one Ack and one Fail, so only the last two messages are candidates.
        for waiting in islice(reversed(self._waiting), 2):
            if waiting.message.WhichOneof("message") == kind:
                is_full = waiting.executions >= _FLUSH_AT or waiting.size_bytes + new.size_bytes > _FLUSH_AT_BYTES
                # A message that has been sent before may be too large to get through.
                if is_full or waiting.route is not None:
                    return False
                waiting.message.MergeFrom(new.message)
                waiting.blocks += new.blocks
                waiting.executions += new.executions
                waiting.size_bytes += new.size_bytes
                return True
        return False

    def _send_waiting(self) -> None:
        while self._waiting and self._window.free_bytes and self._send(self._waiting[0]):
            self._waiting_bytes -= self._waiting.popleft().size_bytes

    def _send(self, sent: _ResultMessage) -> bool:
        """Sends the message, and returns False if no stream is available.

        Every send gets a new sequence number, even a resend, because the numbers must ascend on each stream.
        """
        route = self._choose_route(sent.route)
        if route is None:
            return False
        self._sequence += 1
        getattr(sent.message, sent.message.WhichOneof("message") or "").sequence = self._sequence
        self._sent[self._sequence] = sent
        self._window.sent(sent.size_bytes)
        is_repeat, sent.route = sent.route is not None, route
        sent.sent_s = time.monotonic()
        sent.overdue_at_s = sent.sent_s + sent.timeout_s
        route.send(sent.message, is_repeat=is_repeat)
        return True

    def _resend(self, sequences: list[int]) -> None:
        for sequence in reversed(sequences):
            sent = self._sent.pop(sequence, None)
            if sent is not None:
                self._window.lost(sent.size_bytes)
                self._waiting.appendleft(sent)
                self._waiting_bytes += sent.size_bytes
        self._send_waiting()

    def _retry_later(self, sequence: int) -> None:
        """Resends after a pause. The node could not reach a quorum, and an immediate retry would likely fail too."""
        asyncio.get_running_loop().call_later(_RETRY_AFTER_S, self._resend, [sequence])


@lru_cache(maxsize=256)
def _kind_fields(classes: tuple[str, ...], permanent: bool, retry_after_ms: int, snooze: bool, cancels: bool) -> bytes:
    """Returns the serialized fields that similar failures share. Merging them is faster than setting each field."""
    return worker_pb2.Failure(
        permanent=permanent,
        error_class=classes[0] if classes else "",
        error_bases=classes[1:],
        retry_after_ms=retry_after_ms,
        snooze=snooze,
        cancels=cancels,
    ).SerializeToString()
