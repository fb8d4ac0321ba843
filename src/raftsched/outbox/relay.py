"""The relay, which sends the jobs in an outbox table to the cluster.

Each round *claims* some rows, so that other relays skip them for a while. It then registers each job under the row's
request id, and deletes the row. A relay may crash at any point: its claim expires, and a later round repeats the
request, which the cluster deduplicates by that id. Claims only avoid duplicate work, so any number of relays may run.

The cluster forgets a request id after some days. A row whose first claim is older than that (`memory` in `Relay`) may
have been sent back then, and sending it again could create a duplicate job. It is therefore *set aside*, like a row
that the cluster rejects: it stays until an operator retries or discards it.
"""

import asyncio
import contextlib
import logging
import threading
import uuid
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import timedelta

import grpc

from raftsched.client.errors import (
    DisksNearlyFull,
    InvalidField,
    JobNotFound,
    PermissionDenied,
    RaftschedError,
    Unavailable,
)
from raftsched.client.messages.fields import as_span
from raftsched.client.stored_jobs import create_each
from raftsched.client.sync import SyncClient
from raftsched.outbox.table import Backlog, Claimed, SetAside, Table, now_ms

logger = logging.getLogger(__name__)

# The number of rows in one round. All their jobs are in memory at once, each of up to 256 KiB.
ROUND_ROWS = 200
_LONGEST_PAUSE_S = 5.0
# A stopping relay gets this long to finish its round. If it does not, another relay repeats the round.
_LAST_ROUND_S = 2.0
_MILLISECOND = timedelta(milliseconds=1)
# These status codes do not mean that the job is invalid, so its row is retried.
_RETRYABLE_CODES = (
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.PERMISSION_DENIED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.UNKNOWN,
)
_IN_DOUBT = (
    "A relay took this row so long ago that the cluster may have forgotten its request id. Retry the row if its job"
    " does not exist, and discard the row if it does."
)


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

    def hand_over(self) -> int:
        """Sends all rows that are due, and returns the number of jobs registered, which excludes rows that it sets
        aside.

        Raises the errors of the cluster and the database.
        """
        handed_over = 0
        while rows := self._claim():
            handed_over += self._send(rows)
        return handed_over

    def run(self, stop: threading.Event | None = None) -> None:
        """Sends rows until `stop` is set. Retries with backoff while the database or the cluster fails."""
        stop = stop or threading.Event()
        transient_errors: tuple[type[Exception], ...] = (RaftschedError, *self._table.failures)
        pause_s, is_failing = 0.0, False
        try:
            while not stop.wait(pause_s):
                try:
                    rows = self._claim()
                    self._send(rows)
                except transient_errors as error:
                    pause_s, is_failing = min(max(2 * pause_s, self._poll_s), _LONGEST_PAUSE_S), True
                    logger.warning("the outbox relay failed, retrying in %g s: %s", pause_s, error)
                    self._table.rest()
                else:
                    if is_failing and rows:
                        logger.info("the outbox relay has recovered")
                        is_failing = False
                    pause_s = 0.0 if len(rows) == ROUND_ROWS else self._poll_s
        finally:
            self._table.rest()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the relay in a thread for the duration of a `with` block."""
        stop = threading.Event()
        thread = threading.Thread(target=self._run_with_restarts, args=(stop,), name="raftsched-relay", daemon=True)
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

    def _run_with_restarts(self, stop: threading.Event) -> None:
        """Restarts the relay after any exception.

        Otherwise the thread would die unnoticed while the application keeps writing jobs.
        """
        while not stop.is_set():
            try:
                self.run(stop)
            except Exception:
                logger.exception("the relay has failed, and starts again in %g s", _LONGEST_PAUSE_S)
                stop.wait(_LONGEST_PAUSE_S)

    def _claim(self) -> Sequence[Claimed]:
        # After a PermissionDenied, the relay claims nothing until its token may create jobs. Otherwise its claims would
        # keep the rows from other relays, whose tokens may be allowed to.
        if self._denial is not None and "CreateJob" not in self._client.who_am_i().calls:
            raise self._denial.with_traceback(None)
        self._denial, time_ms = None, now_ms()
        return self._table.claim(uuid.uuid4().hex, time_ms, time_ms + self._claim_ms, ROUND_ROWS)

    def _send(self, claimed: Sequence[Claimed]) -> int:
        """Registers the jobs of claimed rows, deletes or sets aside each row, and returns the number registered.

        If a row fails with a transient error, the other rows are still processed, and the error is raised afterwards.
        """
        rows, forgotten_ms = [], now_ms() - self._memory_ms
        for row in claimed:
            if row.first_claimed_ms < forgotten_ms:
                self._set_aside(row, _IN_DOUBT)
            else:
                rows.append(row)
        if not rows:
            return 0
        errors = create_each(self._client, [(row.request_id, row.job) for row in rows])
        registered, transient_error = [], None
        for row, error in zip(rows, errors, strict=True):
            if error is None or _was_registered_and_removed(error):
                registered.append(row)
            elif _is_permanent(error):
                self._set_aside(row, f"{type(error).__name__}: {error}")
            else:
                transient_error = error
        if registered:
            self._table.delete(registered)
        if isinstance(transient_error, PermissionDenied):
            self._denial = transient_error
        if transient_error is not None:
            raise transient_error
        return len(registered)

    def _set_aside(self, row: Claimed, error: str) -> None:
        # PostgreSQL rejects text that contains NUL, and an error message may quote the job.
        self._table.set_aside(row, error.replace("\0", "\\0"))
        logger.error("row %d of the outbox, a job for %s, is set aside: %s", row.id, row.handler, error)


def _was_registered_and_removed(error: RaftschedError) -> bool:
    """Whether the request was a repeat whose job has since been deleted.

    A job that names a missing upstream job gets JobNotFound too, but that error's `field` names the request's field.
    """
    return isinstance(error, JobNotFound) and not error.field


def _is_permanent(error: RaftschedError) -> bool:
    """Whether the job itself is at fault, so that a retry would not help."""
    if isinstance(error, InvalidField):
        return True
    return error.code not in (None, *_RETRYABLE_CODES) and not isinstance(error, Unavailable | DisksNearlyFull)


def _positive(value: timedelta | float, field: str) -> timedelta:
    if not (span := as_span(value, field)):
        raise InvalidField("must be longer than 0", field=field)
    return span


def _require_set_aside(was_found: bool, row_id: int) -> None:
    if not was_found:
        raise InvalidField(f"no row {row_id} of the outbox is set aside", field="row_id")
