"""Results on their way to the cluster: gathered into columns, sent in batches, and sent again until confirmed."""

import asyncio
import logging
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import Protocol

from raftsched.client.messages.failure_reports import Report
from raftsched.client.worker import sentry
from raftsched.client.worker.leases import HeldBlock
from raftsched.client.worker.send_window import SendWindow
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

# A message and its log entry cost the cluster as much as a hundred executions, so results gather for a moment.
_FLUSH_AFTER_S = 0.002
# The flush is put off for up to so long while results stream in. The cluster ends a whole lease at the least cost.
_LONGEST_LINGER_S = 0.05
_FLUSH_AT = 2_000
# Bytes of results and error texts. A heartbeat cannot overtake a message that is being sent, and a proxy may end a
# stream after 1 MiB.
_FLUSH_AT_BYTES = 32 * 1024
_LARGEST_WINDOW_BYTES = 1 << 20
_FLUSH_FAILURES_AT = 1_000
# A line that has proved fast takes more error texts in a message: this share of the window.
_ERRORS_WINDOW_SHARE = 0.25
# A node says `retry` when the quorum did not answer it for 5 s: only one that is gone is silent for longer.
_CONFIRM_TIMEOUT_S = 6.0
_LONGEST_CONFIRM_TIMEOUT_S = 30.0
_RETRY_AFTER_S = 0.2
_LOGGED_IDS = 20


class Route(Protocol):
    """A stream that messages can be sent on."""

    def send(self, message: worker_pb2.WorkerMessage) -> None:
        """Never waits, and does not keep the message."""


# The stream to use now, another than the given one if possible; None when no node is connected.
ChooseRoute = Callable[[Route | None], Route | None]


@dataclass(slots=True)
class _Sent:
    """An Ack or Fail that is not confirmed. `route` is the stream that it was last sent on."""

    message: worker_pb2.WorkerMessage
    blocks: list[tuple[HeldBlock, int]]
    executions: int
    # Counts results, error texts and notes only. The credit bounds the rest.
    size_bytes: int
    route: Route | None = None
    sent_s: float = 0.0
    overdue_at_s: float = 0.0
    timeout_s: float = _CONFIRM_TIMEOUT_S


@dataclass(slots=True)
class OutboxCounts:
    """Executions, since the outbox began."""

    succeeded: int = 0
    failed: int = 0
    snoozed: int = 0
    confirmed: int = 0
    stale: int = 0


class Outbox:
    """The results under one session.

    `settled(block, count)` is called for confirmed results, accepted or stale. `on_flush` is called when new work may
    be asked for. Results gather for longer while `is_streaming(their number)` is true. A result leaves at once if all
    earlier ones are confirmed and `is_idle()` says that no other will follow.
    """

    def __init__(
        self,
        *,
        choose_route: ChooseRoute,
        settled: Callable[[HeldBlock, int], None],
        on_flush: Callable[[], None],
        counts: OutboxCounts,
        heartbeat_interval_s: float = 2.5,
        is_streaming: Callable[[int], bool] = lambda _count: False,
        is_idle: Callable[[], bool] = lambda: False,
    ) -> None:
        self.counts = counts
        # Results that were not sent yet, and those that were sent and not confirmed.
        self.pending = 0
        self.unconfirmed = 0
        self._choose_route = choose_route
        self._settled = settled
        self._on_flush = on_flush
        self._is_streaming = is_streaming
        self._is_idle = is_idle
        self._dirty: list[HeldBlock] = []
        self._result_bytes = 0
        self._error_bytes = 0
        # The block, execution id, start, end and report of each.
        self._failures: list[tuple[HeldBlock, int, int, int, Report]] = []
        # The calls to make for failures that turn out to be dead letters, by token and execution id.
        self._watched: dict[tuple[int, int], Callable[[], None]] = {}
        self._ack_notes: list[worker_pb2.Note] = []
        self._fail_notes: list[worker_pb2.Note] = []
        self._sent: dict[int, _Sent] = {}
        # Messages that wait for a stream, or for room in the window.
        self._waiting: deque[_Sent] = deque()
        self._waiting_bytes = 0
        self._window = SendWindow(largest_bytes=_LARGEST_WINDOW_BYTES, heartbeat_interval_s=heartbeat_interval_s)
        self._sequence = 0
        self._timer: asyncio.TimerHandle | None = None
        self._confirmed: asyncio.Future[None] | None = None
        self._closed = False

    @property
    def is_backed_up(self) -> bool:
        """Whether results come faster than the line takes them."""
        return self._waiting_bytes > self._window.size_bytes

    async def wait_confirmed(self) -> None:
        """Sends the gathered results, and returns when everything is confirmed."""
        self.flush()
        while self._sent or self._waiting:
            self._confirmed = asyncio.get_running_loop().create_future()
            await self._confirmed

    def succeeded(
        self, block: HeldBlock, execution_id: int, started_ms: int, ended_ms: int, result: bytes = b""
    ) -> None:
        """Called once per execution, so it does little. `result` is at most 64 KiB."""
        if not block.done_ids:
            self._dirty.append(block)
        block.done_ids.append(execution_id)
        block.done_started_ms.append(started_ms)
        block.done_ended_ms.append(ended_ms)
        if result or block.done_results:
            self._add_result(block, result)
        self.pending += 1
        if self.pending >= _FLUSH_AT or self._result_bytes >= _FLUSH_AT_BYTES:
            self.flush()
        elif self._timer is None:
            self._start_timer()

    def failed(self, block: HeldBlock, execution_id: int, started_ms: int, ended_ms: int, report: Report) -> None:
        """The handler failed, or has put the execution off."""
        self._failures.append((block, execution_id, started_ms, ended_ms, report))
        self._error_bytes += len(report.error)
        self.pending += 1
        if self._timer is None:
            self._start_timer()
        elif len(self._failures) >= _FLUSH_FAILURES_AT or (
            self._error_bytes >= _FLUSH_AT_BYTES and self._error_bytes >= self._window.size_bytes * _ERRORS_WINDOW_SHARE
        ):
            self.flush()

    def watch(self, block: HeldBlock, execution_id: int, on_dead_letter: Callable[[], None]) -> None:
        """Makes the call if the cluster confirms the execution's failure as a dead letter. Only for Sentry."""
        if not self._closed:
            self._watched[block.token, execution_id] = on_dead_letter

    def is_watched(self, block: HeldBlock, execution_id: int) -> bool:
        return (block.token, execution_id) in self._watched

    def noted(self, note: worker_pb2.Note, *, precedes_failure: bool) -> None:
        """Takes output or progress. An attempt's last note must share a message with its outcome, which comes next."""
        if self._closed:
            return
        if max(self._result_bytes, self._error_bytes) >= _FLUSH_AT_BYTES:
            self.flush()
        if precedes_failure:
            self._fail_notes.append(note)
            self._error_bytes += note.ByteSize()
        else:
            self._ack_notes.append(note)
            self._result_bytes += note.ByteSize()
        if self._timer is None:
            self._start_timer()

    def flush(self) -> None:
        """Sends the gathered results."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._closed:
            return
        if self._dirty or self._ack_notes:
            self._send_new(self._take_completed())
        if self._failures:
            self._send_new(self._take_failures())
        self.pending = self._result_bytes = self._error_bytes = 0
        self._on_flush()

    def confirm(self, route: Route, confirm: worker_pb2.Confirm) -> None:
        """Takes a node's answer. If the message was sent again meanwhile, only the answer to the repeat counts."""
        sent = self._sent.get(confirm.sequence)
        if sent is None or sent.route is not route:
            return
        if confirm.retry:
            self._retry_later(confirm.sequence)
            return
        del self._sent[confirm.sequence]
        self.unconfirmed -= sent.executions
        stale = len(confirm.stale_execution_ids)
        self.counts.confirmed += sent.executions - stale
        self.counts.stale += stale
        if stale:
            logger.info(
                "%d results came too late: another lease, a timeout or a cancel was first",
                stale,
                extra={"executions": list(confirm.stale_execution_ids[:_LOGGED_IDS])},
            )
        if self._watched:
            self._end_watches(sent.message.fail, confirm)
        for block, count in sent.blocks:
            self._settled(block, count)
        self._window.answered(sent.size_bytes, time.monotonic() - sent.sent_s)
        if self._waiting:
            self._send_waiting()
            self._on_flush()
        if self._confirmed is not None and not (self._sent or self._waiting or self._confirmed.done()):
            self._confirmed.set_result(None)

    def route_lost(self, route: Route) -> None:
        """Sends again, another way, the messages of a stream that ended."""
        self._repeat([sequence for sequence, sent in self._sent.items() if sent.route is route])

    def route_gained(self) -> None:
        """Sends the messages that had no stream to go by."""
        self._send_waiting()

    def waits_on(self, route: Route, since_s: float) -> bool:
        """Whether something that was sent on that stream before then is not confirmed."""
        return any(sent.route is route and sent.sent_s < since_s for sent in self._sent.values())

    def repeat_overdue(self) -> None:
        """Sends again, another way, the messages that were not confirmed in time."""
        now_s = time.monotonic()
        for sequence, sent in list(self._sent.items()):
            if now_s >= sent.overdue_at_s:
                sent.timeout_s = min(sent.timeout_s * 2, _LONGEST_CONFIRM_TIMEOUT_S)
                self._repeat([sequence])

    def close(self) -> int:
        """Forgets everything: the session is over. Returns how many results were not confirmed."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        forgotten = self.pending + self.unconfirmed
        self._dirty.clear()
        self._failures.clear()
        self._watched.clear()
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

    def _add_result(self, block: HeldBlock, result: bytes) -> None:
        """A column only where some handler returned something: those before it returned nothing."""
        if not block.done_results:
            block.done_results = [b""] * (len(block.done_ids) - 1)
        block.done_results.append(result)
        self._result_bytes += len(result)

    def _start_timer(self) -> None:
        wait_s = 0.0 if not self._sent and self._is_idle() else _FLUSH_AFTER_S
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(wait_s, self._flush_or_linger, loop.time() + _LONGEST_LINGER_S)

    def _flush_or_linger(self, until_s: float) -> None:
        loop = asyncio.get_running_loop()
        if loop.time() < until_s and self._is_streaming(self.pending):
            self._timer = loop.call_later(_FLUSH_AFTER_S, self._flush_or_linger, until_s)
            self._on_flush()
        else:
            self.flush()

    def _take_completed(self) -> _Sent:
        message = worker_pb2.WorkerMessage()
        blocks: list[tuple[HeldBlock, int]] = []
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
            )
            block.done_ids, block.done_started_ms, block.done_ended_ms, block.done_results = [], [], [], []
            blocks.append((block, count))
            executions += count
        self._dirty.clear()
        if self._ack_notes:
            message.ack.notes.extend(self._ack_notes)
            self._ack_notes.clear()
        self.counts.succeeded += executions
        return _Sent(message, blocks, executions, self._result_bytes)

    def _take_failures(self) -> _Sent:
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
                _kind_fields(report.classes, report.permanent, report.retry_after_ms, report.snooze)
            )
            snoozed += report.snooze
        message.fail.wants_dead_letters = sentry.is_active()
        message.fail.notes.extend(self._fail_notes)
        self._fail_notes.clear()
        blocks = Counter([failed[0] for failed in self._failures])
        self._failures.clear()
        self.counts.snoozed += snoozed
        self.counts.failed += blocks.total() - snoozed
        return _Sent(message, list(blocks.items()), blocks.total(), self._error_bytes)

    def _send_new(self, sent: _Sent) -> None:
        self.unconfirmed += sent.executions
        if not sent.size_bytes and self._send(sent):
            return
        self._waiting_bytes += sent.size_bytes
        if not self._joins_waiting(sent):
            self._waiting.append(sent)
        self._send_waiting()

    def _joins_waiting(self, new: _Sent) -> bool:
        """Whether it became a part of a waiting message. An outage would leave thousands of small ones, and a node ends
        the stream that brings them all at once."""
        kind = new.message.WhichOneof("message")
        # The last flush made an Ack and a Fail at most.
        for waiting in islice(reversed(self._waiting), 2):
            if waiting.message.WhichOneof("message") == kind:
                if waiting.executions >= _FLUSH_AT or waiting.size_bytes + new.size_bytes > _FLUSH_AT_BYTES:
                    return False
                waiting.message.MergeFrom(new.message)
                waiting.blocks += new.blocks
                waiting.executions += new.executions
                waiting.size_bytes += new.size_bytes
                return True
        return False

    def _send_waiting(self) -> None:
        while self._waiting and self._window.room_bytes and self._send(self._waiting[0]):
            self._waiting_bytes -= self._waiting.popleft().size_bytes

    def _send(self, sent: _Sent) -> bool:
        """False without a stream. Every sending has a number of its own, so that numbers ascend on each stream."""
        route = self._choose_route(sent.route)
        if route is None:
            return False
        self._sequence += 1
        kind = sent.message.WhichOneof("message")
        (sent.message.ack if kind == "ack" else sent.message.fail).sequence = self._sequence
        self._sent[self._sequence] = sent
        self._window.sent(sent.size_bytes)
        sent.route = route
        sent.sent_s = time.monotonic()
        sent.overdue_at_s = sent.sent_s + sent.timeout_s
        route.send(sent.message)
        return True

    def _repeat(self, sequences: list[int]) -> None:
        for sequence in reversed(sequences):
            sent = self._sent.pop(sequence, None)
            if sent is not None:
                self._window.lost(sent.size_bytes)
                self._waiting.appendleft(sent)
                self._waiting_bytes += sent.size_bytes
        self._send_waiting()

    def _retry_later(self, sequence: int) -> None:
        """The node has no quorum to ask: elsewhere there may be one, but not at once."""
        asyncio.get_running_loop().call_later(_RETRY_AFTER_S, self._repeat, [sequence])


@lru_cache(maxsize=256)
def _kind_fields(classes: tuple[str, ...], permanent: bool, retry_after_ms: int, snooze: bool) -> bytes:
    """The fields that similar failures share, serialized: merging them is faster than setting them."""
    return worker_pb2.Failure(
        permanent=permanent,
        error_class=classes[0] if classes else "",
        error_bases=classes[1:],
        retry_after_ms=retry_after_ms,
        snooze=snooze,
    ).SerializeToString()
