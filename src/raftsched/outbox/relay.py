"""The relay, which sends the jobs in an outbox table to the cluster.

Each round *claims* some rows, so that other relays skip them for a while. It then registers each job under the row's
request id, and deletes the row. A relay may crash at any point: its claim expires, and a later round repeats the
request, which the cluster deduplicates by that id. Claims only avoid duplicate work, so any number of relays may run.

The cluster forgets a request id after some days. A row whose first claim is older than that (`memory` in `Relay`) may
have been sent back then, and sending it again could create a duplicate job. It is therefore *set aside*, like a row
that the cluster rejects: it stays until an operator retries or discards it.

A row that the relay's token does not allow keeps waiting, because the token may change and other relays may have
another. Its error is stored, which puts it behind all other rows.

Rows with the same job key must arrive in the order of their ids, or older arguments would replace newer ones. So a
relay first sends the earlier rows of its keys, even if another relay has claimed them, and it sends no row while an
earlier row of that key keeps waiting. A cancel by key counts as a row with that key. In the same way, it sends an
*addressed* row (see signal_rows.py) only after the row of its job, and after the earlier rows with the same address.

Rows may also name one job in different ways, as a signal by its id and a cancel by its key do. Only the cluster can
tell, so `_overtaken` keeps the order of all of a handler's rows that might. A signal whose key has two jobs may be
*held*, and only later signals wait behind it; see receivers.py.

The changes of named schedules keep their order too; see schedule_order.py. A save or a removal also deletes the earlier
changes of its schedules that are set aside, whose retry would undo it. A change needs no `memory`: no later change is
sent while its row waits, so a repeat undoes nothing.
"""

import asyncio
import contextlib
import heapq
import itertools
import logging
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from datetime import timedelta
from functools import partial
from typing import NamedTuple

from raftsched.client.calls.coalescing import Pending
from raftsched.client.calls.create_together import ScopedKey, key_waves
from raftsched.client.calls.schedule_changes import change_each
from raftsched.client.errors import (
    CannotCallHere,
    ClientClosed,
    DisksNearlyFull,
    ForkedWhileOpen,
    IdempotencyConflict,
    InvalidField,
    JobNotFound,
    NodeTooOld,
    PermissionDenied,
    RaftschedError,
    Unauthenticated,
    Unavailable,
)
from raftsched.client.internal.blocking_rpc import BlockingRpc
from raftsched.client.internal.stored_jobs import create_each, stored_key, stored_message
from raftsched.client.messages.fields import as_duration
from raftsched.client.sync import SyncClient
from raftsched.outbox import schedule_order, time_limits
from raftsched.outbox.cancel_rows import cancel_of, is_cancel, key_of
from raftsched.outbox.dead_letters import deliver_cancel
from raftsched.outbox.receivers import Turn, Waiting, is_held
from raftsched.outbox.schedule_rows import Mark, is_schedule, request_of
from raftsched.outbox.signal_rows import Addressed, addressed_of, has_same_receiver, is_addressed, is_signal
from raftsched.outbox.table import ROUND_BYTES, Backlog, Claimed, SetAside, Table, ids_that_fit, now_ms

logger = logging.getLogger(__name__)

# The most rows in one round. All their jobs are in memory at once, so ROUND_BYTES bounds a round too.
ROUND_ROWS = 200
# While rows are held, a round retries only this many. Each takes several calls, for which new rows must wait.
_HELD_ROWS = 10
_LONGEST_PAUSE_S = 5.0
# A stopping relay gets this long to finish its round. If it does not, another relay repeats the round.
_LAST_ROUND_S = 2.0
_MILLISECOND = timedelta(milliseconds=1)
# The least time between two warnings about rows that keep waiting.
_WARNING_INTERVAL_MS = 10_000
# A stored error is cut to this length. Even with every character escaped, it fits into the 64 KiB of MySQL's TEXT.
_ERROR_LENGTH = 4_000
# These errors concern the cluster or the relay's client. Any other row would get them too, so the relay pauses.
_OUTAGES = (Unavailable, DisksNearlyFull, Unauthenticated, ClientClosed, ForkedWhileOpen, CannotCallHere)
# Errors with these reasons may concern a single row, but do not mean that its job is invalid. The row keeps waiting.
_RETRIED_REASONS = frozenset(
    {"PERMISSION_DENIED", "ETAG_MISMATCH", "INTERNAL", "UNKNOWN", "STORE_CORRUPT", "IMPOSSIBLE_STATE"}
)
_IN_DOUBT = (
    "A relay took this row so long ago that the cluster may have forgotten its request id. Retry the row if its job"
    " does not exist, and discard the row if it does."
)
_CANCEL_IN_DOUBT = (
    "A relay took this cancel so long ago that the cluster may have forgotten its request id. Retry the row only if the"
    " key's present jobs are to be cancelled."
)
_REPLACED = "row %d of the outbox is deleted, because row %d changes the same schedule; it was set aside with: %s"


class _Round(NamedTuple):
    """The outcome of one round. `error` is that of a row that keeps waiting, or None if there is no such row."""

    registered: int
    error: RaftschedError | None


class Relay:
    """Sends the jobs of an outbox to the cluster, so that each is created exactly once.

    Args:
        table: The outbox.
        client: The client that registers the jobs.
        poll: The polling interval while the outbox is empty, which is normally the longest that a job waits.
        claim: How long other relays skip a row that this relay has claimed.
        memory: How long the cluster is sure to remember a request id. Keep it below the nodes' setting
            `[retention] request_ids`.

    Durations are timedeltas or seconds. Raises InvalidField.
    """

    def __init__(
        self,
        table: Table,
        client: SyncClient,
        *,
        poll: timedelta | float = 0.2,
        claim: timedelta | float = 10,
        memory: timedelta | float = timedelta(days=6),
    ) -> None:
        self._table = table
        self._client = client
        self._poll_s = _positive(poll, "poll").total_seconds()
        self._claim_ms = _positive(claim, "claim") // _MILLISECOND
        self._memory_ms = _positive(memory, "memory") // _MILLISECOND
        self._denial: PermissionDenied | None = None
        # The time of the latest claim that left no unclaimed job behind. Any unclaimed job was committed later.
        self._drained_ms = 0
        self._next_warning_ms = 0
        self._has_held = False

    def hand_over(self) -> int:
        """Sends all rows that are due, and returns their number, without the rows that it sets aside.

        Raises the errors of the cluster and the database. If the token does not allow some rows, it sends the others
        before it raises PermissionDenied.
        """
        handed_over, error = 0, None
        # Rows that keep waiting become due again when their claim expires, which may happen during this call.
        # A row that this call has held gets one more try, because its turn may have come.
        tried: set[tuple[int, str, bool]] = set()
        while claimed := self._claim():
            done = self._send(claimed)
            handed_over += done.registered
            if done.error is not None or done.registered < len(claimed):
                error, rows = done.error or error, {(row.id, row.request_id, is_held(row)) for row in claimed}
                if rows <= tried:
                    break
                tried |= rows
        if error is not None:
            raise error
        return handed_over

    def run(self, stop: threading.Event | None = None) -> None:
        """Sends rows until `stop` is set. After any error it logs the error, and retries with backoff."""
        stop = stop or threading.Event()
        pause_s, is_failing = 0.0, False
        try:
            while not stop.wait(pause_s):
                try:
                    self._table.use_autocommit()
                    # If this relay's token may create no jobs, `_claim` raises only once a row has waited for two claim
                    # periods: one for this relay's claim to expire, and one for another relay to send the row.
                    claimed = self._claim(denial_grace_ms=2 * self._claim_ms)
                    done = self._send(claimed)
                except Exception as error:  # noqa: BLE001 Each driver has its own errors for a failover or a restart.
                    pause_s, is_failing = self._backoff_s(pause_s), True
                    self._warn(f"the outbox relay failed, retrying in {pause_s:g} s", error)
                    self._rest()
                    continue
                if self._denial is not None and not claimed:
                    pause_s = self._backoff_s(pause_s)
                    continue
                if is_failing and claimed:
                    logger.info("the outbox relay has recovered")
                    is_failing = False
                if done.error is not None and now_ms() >= self._next_warning_ms:
                    self._next_warning_ms = now_ms() + _WARNING_INTERVAL_MS
                    self._warn("rows stay in the outbox, because the cluster does not accept them", done.error)
                # After a full round more rows are likely, so the next round starts at once, unless this one only
                # repeated old failures.
                has_progress = done.registered or any(row.error is None for row in claimed)
                pause_s = 0.0 if has_progress and _is_full(claimed) else self._poll_s
        finally:
            self._rest()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the relay in a thread for the duration of a `with` block."""
        stop = threading.Event()
        thread = threading.Thread(target=self.run, args=(stop,), name="raftsched-relay", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join(_LAST_ROUND_S)

    @contextlib.asynccontextmanager
    async def arunning(self) -> AsyncIterator[None]:
        """Like `running`, without blocking the event loop."""
        stack = contextlib.ExitStack()
        stack.enter_context(self.running())
        try:
            yield
        finally:
            await asyncio.to_thread(stack.close)

    def backlog(self) -> Backlog:
        """Returns the numbers of waiting and set-aside rows, and the age of the oldest waiting row."""
        waiting, oldest_ms, set_aside = self._table.count()
        return Backlog(waiting, None if oldest_ms is None else max(0, now_ms() - oldest_ms) * _MILLISECOND, set_aside)

    def set_aside(self) -> Sequence[SetAside]:
        """Returns the rows that are set aside until an operator retries or discards them, oldest first."""
        return self._table.rows_set_aside()

    def retry(self, row_id: int) -> None:
        """Queues a set-aside row to be sent again. Raises InvalidField for any other id."""
        _require_set_aside(self._table.retry(row_id), row_id)

    def discard(self, row_id: int) -> None:
        """Deletes a row that is set aside. Raises InvalidField for any other id."""
        _require_set_aside(self._table.discard(row_id), row_id)

    def _backoff_s(self, pause_s: float) -> float:
        return min(max(2 * pause_s, self._poll_s), _LONGEST_PAUSE_S)

    def _warn(self, text: str, error: Exception) -> None:
        is_expected = isinstance(error, (RaftschedError, *self._table.failures))
        logger.warning("%s: %s", text, error, exc_info=None if is_expected else error)

    def _rest(self) -> None:
        try:
            self._table.rest()
        except Exception as error:  # noqa: BLE001 A broken connection may fail in any way.
            self._warn("the outbox relay could not close its database connection", error)

    def _claim(self, denial_grace_ms: int = 0) -> Sequence[Claimed]:
        """Claims the rows of one round. Their `written_ms` is the earliest time at which they can have been committed.

        After a long transaction, that is much later than their insertion.

        Raises PermissionDenied if the token may create no jobs, and a row has waited for `denial_grace_ms`.
        """
        # After a PermissionDenied, the relay claims nothing until its token may create jobs. Otherwise its claims would
        # keep the rows from other relays, whose tokens may be allowed to.
        if self._denial is not None and "CreateJob" not in self._client.who_am_i().calls:
            _, oldest_ms, _ = self._table.count()
            if oldest_ms is None or max(0, now_ms() - oldest_ms) < denial_grace_ms:
                return []
            raise self._denial.with_traceback(None)
        self._denial, time_ms = None, now_ms()
        new = self._table.due(time_ms, ROUND_ROWS, has_error=False)
        room, self._has_held = min(ROUND_ROWS - len(new), _HELD_ROWS if self._has_held else ROUND_ROWS), False
        failed = self._table.due(time_ms, room, has_error=True) if room else ()
        ids = ids_that_fit([*new, *failed])
        is_drained = len(new) < ROUND_ROWS and len(ids) >= len(new)
        rows = [*self._table.claim(ids, uuid.uuid4().hex, time_ms, time_ms + self._claim_ms)] if ids else []
        for index, row in enumerate(rows):
            if row.first_claimed_ms == time_ms and row.error is None:
                rows[index] = row._replace(written_ms=max(row.written_ms, self._drained_ms))
        if is_drained:
            self._drained_ms = time_ms
        return rows

    def _send(self, claimed: Sequence[Claimed]) -> _Round:
        """Sends the claimed jobs, signals and cancels in order, then the changes. Raises the error of an outage."""
        rounds: list[_Round] = []
        own = [*itertools.filterfalse(is_schedule, claimed)]
        ordered = heapq.merge(self._overtaken(own), own, key=lambda row: row.id)
        for are_addressed, group in itertools.groupby(ordered, is_addressed):
            rows = [*group]
            rounds += self._send_addressed(rows) if are_addressed else [self._send_jobs(rows)]
        if changes := [*filter(is_schedule, claimed)]:
            rounds += self._send_changes(changes)
        return _Round(sum(one.registered for one in rounds), next((one.error for one in rounds if one.error), None))

    def _overtaken(self, claimed: Sequence[Claimed]) -> Iterator[Claimed]:
        """Yields the rows of other claims that may concern the same job as a later claimed row, by id.

        That holds for two rows of a handler if one is a signal or a cancel, and the other is one too, or a job with a
        name or a key. Rows that the cluster has not accepted are left out, or every round would repeat all of them.
        """
        last_ids = {row.handler: row.id for row in claimed if _names_a_job(row)}
        if not last_ids:
            return
        last_action_ids = {row.handler: row.id for row in claimed if _is_action(row)}
        own_ids = {row.id for row in claimed}
        for row in self._claimed_before(max(last_ids.values()), {*last_ids}):
            before_id = (last_ids if _is_action(row) else last_action_ids).get(row.handler, 0)
            if row.id < before_id and row.id not in own_ids and row.error is None and _names_a_job(row):
                yield row

    def _send_addressed(self, rows: Sequence[Claimed]) -> Iterator[_Round]:
        """Sends each row after the earlier ones with its address. If one of those has failed and waits, so does it."""
        handlers = {row.handler for row in rows}
        by_handler = {one: Waiting(self._claimed_before(rows[-1].id + 1, {one})) for one in handlers}
        for row in rows:
            waiting = by_handler[row.handler]
            # Held rows come due in any order. Once the choice is clear, they leave together.
            for signal in waiting.held_before(addressed_of(row)) if is_held(row) else ():
                yield (done := self._take_turn(signal.row, waiting))
                if not done.registered:
                    break
            for earlier in () if is_held(row) else waiting.others_before(row):
                if has_same_receiver(earlier, row) and (error := self._take_turn(earlier, waiting).error):
                    yield self._settle([row], {row: error}, {})
                    break
            else:
                yield self._take_turn(row, waiting)

    def _take_turn(self, row: Claimed, waiting: Waiting) -> _Round:
        waiting.remove(row)
        turn = Turn(self._table, self._client, waiting, now_ms(), self._claim_ms)
        try:
            is_done = turn.deliver(row, partial(self._send_receiver, waiting))
        except RaftschedError as error:
            done = self._settle([row], {row: error}, {})
        else:
            self._has_held |= not is_done
            done = self._settle([row] if is_done else [], {}, {})
        if done.error:
            waiting.add(row._replace(error=_error_text(done.error)))
        return done

    def _send_receiver(self, waiting: Waiting, addressed: Addressed) -> None:
        """Sends the earlier rows that decide what the lookup finds. Raises the error of one that keeps waiting."""
        earlier = [one for one in waiting.others_before(addressed.row) if addressed.follows(one, _order_key(one))]
        if error := self._send_jobs(earlier).error:
            raise error
        for one in earlier:
            waiting.remove(one)

    def _send_jobs(self, claimed: Sequence[Claimed]) -> _Round:
        """Sends the claimed rows, each after the earlier rows of its job key. Raises the error of an outage."""
        rows = heapq.merge(self._earlier_rows(claimed), claimed, key=lambda row: row.id)
        blocked: dict[ScopedKey | None, RaftschedError] = {}
        registered, error = 0, None
        while some := [*itertools.islice(rows, ROUND_ROWS)]:
            for done in self._send_in_order(some, blocked):
                registered, error = registered + done.registered, done.error or error
        return _Round(registered, error)

    def _send_in_order(
        self, rows: Sequence[Claimed], blocked: dict[ScopedKey | None, RaftschedError]
    ) -> Iterator[_Round]:
        for are_cancels, group in itertools.groupby(rows, is_cancel):
            if are_cancels:
                yield from (self._send_cancel(row, blocked) for row in group)
            else:
                waves = key_waves([*group], lambda row: stored_message(row.job))
                yield from (self._send_wave(wave, blocked) for wave in waves)

    def _send_changes(self, claimed: Sequence[Claimed]) -> Iterator[_Round]:
        """Sends changes of named schedules, each after the earlier ones of its schedules."""
        before_id, handlers = claimed[-1].id, {row.handler for row in claimed}
        blocked: dict[Mark, RaftschedError] = {}
        rows = schedule_order.with_earlier(claimed, partial(self._claimed_before, before_id, handlers))
        for wave in schedule_order.waves(rows):
            set_aside = self._claimed_before(before_id, handlers, set_aside=True)
            for earlier, later_id in schedule_order.replaced(set_aside, wave):
                if self._table.discard(earlier.id):
                    logger.warning(_REPLACED, earlier.id, later_id, earlier.error)
            for start in range(0, len(wave), ROUND_ROWS):
                some = wave[start : start + ROUND_ROWS]
                failed = {row: blocked[mark] for row, scope in some for mark in scope.probes if mark in blocked}
                failed |= self._change([row for row, _ in some if row not in failed])
                yield self._settle([row for row, _ in some], failed, {})
                for row, scope in some:
                    if row in failed and _keeps_waiting(failed[row]):
                        blocked |= dict.fromkeys(scope.marks, failed[row])

    def _change(self, rows: Sequence[Claimed]) -> dict[Claimed, RaftschedError]:
        """Makes independent changes, and returns the error of each row that has failed."""
        failed, changes, outage = dict[Claimed, RaftschedError](), {}, RaftschedError()
        for row in rows:
            try:
                changes[row] = Pending(request_of(row))
            except InvalidField as error:
                failed[row] = error
        try:
            BlockingRpc(self._client).run(lambda client: change_each(client, [*changes.values()]))
        except RaftschedError as error:
            outage = error
        return failed | {row: one.error or outage for row, one in changes.items() if one.response is None}

    def _send_cancel(self, row: Claimed, blocked: dict[ScopedKey | None, RaftschedError]) -> _Round:
        if (key := _order_key(row)) and row.first_claimed_ms < now_ms() - self._memory_ms:
            self._set_aside(row, _CANCEL_IN_DOUBT)
            return _Round(0, None)
        if (error := blocked.get(key)) is None:
            try:
                BlockingRpc(self._client).run(partial(deliver_cancel, cancel_of(row)))
            except RaftschedError as refusal:
                error = refusal
        return self._settle([row], {row: error} if error else {}, blocked)

    def _earlier_rows(self, claimed: Sequence[Claimed]) -> Iterator[Claimed]:
        """Yields the other waiting rows that precede a claimed row with the same job key, by id.

        The rows of a key are first claimed in the order of their ids. An earlier row that was never claimed has
        therefore become due after the claimed rows, and does not count.
        """
        last_ids = {key: row.id for row in claimed if (key := _order_key(row))}
        if not last_ids:
            return
        own_ids, handlers = {row.id for row in claimed}, {handler for _, handler, _ in last_ids}
        for row in self._claimed_before(max(last_ids.values()), handlers):
            if row.id not in own_ids and (key := _order_key(row)) and row.id < last_ids.get(key, 0):
                yield row

    def _claimed_before(self, before_id: int, handlers: set[str], *, set_aside: bool = False) -> Iterator[Claimed]:
        after_id = 0
        while page := self._table.claimed_between(after_id, before_id, handlers, ROUND_ROWS, set_aside=set_aside):
            yield from page
            after_id = page[-1].id

    def _send_wave(self, wave: Sequence[Claimed], blocked: dict[ScopedKey | None, RaftschedError]) -> _Round:
        """Registers the jobs of one of the `key_waves`, and deletes each row, sets it aside or leaves it waiting.

        A row that keeps waiting adds its key and error to `blocked`. Later rows of that key get the error too.

        If a row fails because of an outage, the other rows are still processed, and the error is raised afterwards.
        """
        jobs = self._jobs_to_register(wave)
        failed = {row: blocked[key] for row, job in jobs if blocked and (key := stored_key(job)) in blocked}
        failed |= self._register([(row, job) for row, job in jobs if row not in failed])
        return self._settle([row for row, _ in jobs], failed, blocked)

    def _settle(
        self,
        sent: Sequence[Claimed],
        failed: dict[Claimed, RaftschedError],
        blocked: dict[ScopedKey | None, RaftschedError],
    ) -> _Round:
        """Records the outcomes of rows that were sent, as `_send_wave` describes."""
        if registered := [row for row in sent if row not in failed]:
            self._table.delete(registered)
        outage, waiting_error = None, None
        waiting: dict[str, list[Claimed]] = {}
        for row, error in failed.items():
            if isinstance(error, _OUTAGES):
                outage = error
            elif _keeps_waiting(error):
                waiting_error = error
                waiting.setdefault(_error_text(error), []).append(row)
                if key := _order_key(row):
                    blocked[key] = error
            else:
                self._set_aside(row, _error_text(error))
        for text, rows in waiting.items():
            self._store_error(partial(self._table.record_error, rows), text)
        if isinstance(waiting_error, PermissionDenied):
            self._denial = waiting_error
        if outage is not None:
            raise outage
        return _Round(len(registered), waiting_error)

    def _register(self, jobs: Sequence[tuple[Claimed, bytes]]) -> dict[Claimed, RaftschedError]:
        """Registers the jobs, and returns the error of each row whose job neither this nor an earlier request made."""
        errors = create_each(self._client, [(row.request_id, job) for row, job in jobs]) if jobs else []
        failed, as_written = {}, []
        for (row, job), error in zip(jobs, errors, strict=True):
            if error is None or self._was_registered(row, error):
                continue
            if isinstance(error, IdempotencyConflict) and "differs" not in error.metadata and job != row.job:
                # The request id was used before, but its job may have been removed. The cluster then recognizes only an
                # identical request. So the row is sent again without its wait deducted, as a relay that was not delayed
                # would have sent it.
                as_written.append((row, row.job))
            else:
                failed[row] = error
        return failed | self._register(as_written) if as_written else failed

    def _was_registered(self, row: Claimed, error: RaftschedError) -> bool:
        """Whether the error means that an earlier request has created the row's job."""
        if not (time_limits.differs_only_in_time_limits(error) and time_limits.has_time_limits(row.job)):
            return False
        # The error lacks "differs" in two cases: the requests differ only in a time that jobs do not store, or the
        # earlier job has been removed and cannot be compared. Only the first counts, so the job must still exist.
        return "differs" in error.metadata or self._exists(int(error.metadata["first_job_id"]))

    def _exists(self, job_id: int) -> bool:
        try:
            self._client.get(job_id, linearizable=True)
        except (JobNotFound, PermissionDenied):
            # A job that the token may not read is in another queue than the row's job.
            return False
        return True

    def _jobs_to_register(self, claimed: Sequence[Claimed]) -> list[tuple[Claimed, bytes]]:
        """Returns the rows that can still be sent, each with its job as of now. Deletes or sets aside the others."""
        timed = {row.id for row in claimed if time_limits.has_time_limits(row.job)}
        if timed:
            # This read waits for any outage of the cluster to end, so that the outage counts towards the wait that is
            # deducted from the jobs' time limits. Otherwise the client would retry a create with outdated limits.
            self._client.who_am_i(linearizable=True)
        jobs, expired, time_ms = [], [], now_ms()
        for row in claimed:
            job = time_limits.after_wait(row.job, row.written_ms, time_ms) if row.id in timed else row.job
            if job is None:
                expired.append(row)
            elif row.first_claimed_ms < time_ms - self._memory_ms:
                self._set_aside(row, _IN_DOUBT)
            else:
                jobs.append((row, job))
        if expired:
            self._table.delete(expired)
        for row in expired:
            text = "row %d of the outbox, a job for %s with request id %r, is past its deadline or end, and is deleted"
            logger.warning(text, row.id, row.handler, row.request_id)
        return jobs

    def _set_aside(self, row: Claimed, error: str) -> None:
        self._store_error(partial(self._table.set_aside, row), error)
        content = (
            "signal" if is_signal(row) else "cancel" if _is_action(row) else "schedule" if is_schedule(row) else "job"
        )
        logger.error("row %d of the outbox, a %s for %s, is set aside: %s", row.id, content, row.handler, error)

    def _store_error(self, store: Callable[[str], None], error: str) -> None:
        """Stores the error, in ASCII if the database refuses it: MySQL's utf8mb3, for one, has no emoji."""
        refusals: tuple[type[Exception], ...] = (UnicodeEncodeError, *self._table.failures)
        try:
            store(error)
        except refusals:
            if error.isascii():
                raise
            store(error.encode("ascii", "backslashreplace").decode())


def _is_full(claimed: Sequence[Claimed]) -> bool:
    """Whether the rows have reached one of the limits of a round."""
    return len(claimed) == ROUND_ROWS or sum(len(row.job) for row in claimed) >= ROUND_BYTES


def _is_action(row: Claimed) -> bool:
    """Whether the row is a signal or a cancel."""
    return is_addressed(row) or is_cancel(row)


def _names_a_job(row: Claimed) -> bool:
    return _is_action(row) or bool((job := stored_message(row.job)).name or job.key)


def _keeps_waiting(error: RaftschedError) -> bool:
    return isinstance(error, NodeTooOld) or error.reason in _RETRIED_REASONS


def _order_key(row: Claimed) -> ScopedKey | None:
    """Returns the job key that the row shares with the rows that it must not overtake, or None."""
    return None if is_schedule(row) else key_of(row)


def _error_text(error: RaftschedError) -> str:
    # PostgreSQL rejects text that contains NUL, and an error message may quote the job.
    text = f"{type(error).__name__}: {error}".replace("\0", "\\0")
    return text if len(text) <= _ERROR_LENGTH else f"{text[: _ERROR_LENGTH // 2]} ... {text[-_ERROR_LENGTH // 2 :]}"


def _positive(value: timedelta | float, field: str) -> timedelta:
    if not (duration := as_duration(value, field)):
        raise InvalidField("must be longer than 0", field=field)
    return duration


def _require_set_aside(was_found: bool, row_id: int) -> None:
    if not was_found:
        raise InvalidField(f"no row {row_id} of the outbox is set aside", field="row_id")
