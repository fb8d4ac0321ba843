"""Decides whether a job, signal, cancel or schedule is sent at once, written to the outbox, or deferred to a commit."""

import logging
import os
from collections.abc import Sequence
from functools import cache
from typing import Any

from asgiref.sync import sync_to_async
from django.db import connections

from raftsched.client.errors import CannotCallHere
from raftsched.client.internal.stored_jobs import job_bytes
from raftsched.client.tasks.cancels import OutgoingCancel
from raftsched.client.tasks.delivery import Deliverable
from raftsched.client.tasks.named_schedules import ScheduleBatch
from raftsched.client.tasks.sending import Outgoing
from raftsched.client.tasks.signals import OutgoingSignal
from raftsched.django.application import app
from raftsched.django.deferred import defer, has_waiting_sends, waiting_send
from raftsched.django.outbox import all_rows, insert_rows
from raftsched.django.settings import settings
from raftsched.django.transactions import (
    Transaction,
    callers_connections,
    disconnected_without_autocommit,
    open_transactions,
    untracked_transaction,
)
from raftsched.outbox.cancel_rows import cancel_row
from raftsched.outbox.schedule_rows import check_change, schedule_rows
from raftsched.outbox.signal_rows import check_signal, signal_row
from raftsched.outbox.table import check_payload, new_rows

logger = logging.getLogger(__name__)

_SEND_AT_ONCE = "To send at once, whatever becomes of the transaction, use task.using(sender=DirectSender())."


class TransactionSender:
    """The Sender of a Django project. A job is sent if, and only if, all transactions around its send commit.

    If RAFTSCHED["OUTBOX"] is set, the job goes through the outbox. Raises CannotCallHere inside a transaction whose end
    it could not observe.

    A transaction's jobs are sent even if another on_commit callback raises, and a refused job does not affect the
    others. Savepoints that the application's own SQL has made are not observed.
    """

    @property
    def _delivers_once(self) -> bool:
        return type(self) is TransactionSender and not settings().outbox

    def send(self, outgoing: Outgoing) -> None:
        if not _take(outgoing):
            outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        if not await _atake(outgoing):
            await outgoing.adeliver()

    def defer_signal(self, signal: OutgoingSignal) -> bool:
        return _take(signal)

    async def adefer_signal(self, signal: OutgoingSignal) -> bool:
        return await _atake(signal)

    def defers_cancels(self) -> bool:
        used = callers_connections()
        return _are_blocks(open_transactions(used)) or untracked_transaction(used) is not None

    async def adefers_cancels(self) -> bool:
        # `_atake` explains the order.
        return _are_blocks(open_transactions(callers_connections())) or await sync_to_async(self.defers_cancels)()

    def defer_cancel(self, cancel: OutgoingCancel) -> bool:
        return _take(cancel)

    async def adefer_cancel(self, cancel: OutgoingCancel) -> bool:
        return await _atake(cancel)

    def defer_schedule(self, change: ScheduleBatch) -> bool:
        return _take(change)

    async def adefer_schedule(self, change: ScheduleBatch) -> bool:
        return await _atake(change)


def _are_blocks(transactions: Sequence[Transaction]) -> bool:
    """Whether there are any. Raises CannotCallHere for one outside `atomic()`, which the program may never commit."""
    if not all(one.is_in_block for one in transactions):
        raise CannotCallHere("autocommit is off: cancel inside transaction.atomic() to wait for the next commit.")
    return bool(transactions)


def deferred_job(request_id: str) -> bytes | None:
    """Returns the serialized job with this request id, if it has not been sent to the cluster yet.

    Such a job waits for a commit in this process, or is in the outbox.
    """
    if outgoing := waiting_send(request_id):
        return job_bytes(outgoing.specs[0], app.namespace)
    if not settings().outbox:
        return None
    # MySQL's comparison ignores case and accents.
    rows = all_rows().filter(request_id=request_id).order_by("id")
    return next((bytes(row.job) for row in rows if row.request_id == request_id), None)


async def _atake(outgoing: Deliverable) -> bool:
    # If this context has an open transaction, the send is deferred right here. A switch to the ORM's thread could
    # deadlock, because that thread may be waiting for this event loop. Otherwise `_take` runs on the ORM's thread,
    # which alone can write to the outbox, and which may have a transaction that this context does not see.
    return _defer(outgoing, open_transactions(callers_connections())) or await sync_to_async(_take)(outgoing)


def _take(outgoing: Deliverable) -> bool:
    """Writes the jobs to the outbox or defers them until the commit. Returns False if the caller must send them now."""
    used = callers_connections()
    if connection := untracked_transaction(used):
        raise CannotCallHere(
            f"the database {connection.alias!r} is in a transaction that Django did not begin, so the job cannot wait"
            f" for its commit: use transaction.atomic(). {_SEND_AT_ONCE}"
        )
    transactions = open_transactions(used)
    for connection in disconnected_without_autocommit(used):
        if all(one.connection.alias != connection.alias for one in transactions):
            _require_outbox_in(connection.alias)
    # Outside a transaction, a signal needs the outbox only if its job may still be there.
    has_job_id = isinstance(outgoing, OutgoingSignal) and isinstance(outgoing.receiver, int)
    if not settings().outbox or (has_job_id and not transactions and not any(disconnected_without_autocommit(used))):
        return _defer(outgoing, transactions)
    # A row that is written now commits or rolls back only with the caller's own connection to the outbox's database. So
    # the send is deferred instead if any other transaction is open. It must not overtake deferred sends either.
    own = connections[settings().outbox_database]
    is_enough = all(
        one.connection is own and one.pid == os.getpid() and not has_waiting_sends(one) for one in transactions
    )
    # A schedule's row is written just before the commit, when the transaction holds all its locks. The ids of the rows
    # for one schedule are then in the order of the commits. A TestCase's transaction never commits.
    is_enough &= not isinstance(outgoing, ScheduleBatch) or any(one.awaits_capture for one in transactions)
    if is_enough or not _defer(outgoing, transactions):
        insert_rows(_rows(outgoing))
    return True


def _rows(outgoing: Deliverable) -> list[dict[str, Any]]:
    if isinstance(outgoing, OutgoingSignal):
        return [signal_row(outgoing)]
    if isinstance(outgoing, OutgoingCancel):
        return [cancel_row(outgoing.cancel)]
    if isinstance(outgoing, ScheduleBatch):
        return schedule_rows(outgoing.changes, outgoing.given_id)
    return new_rows(outgoing.specs, app.namespace, outgoing.request_id)


def _defer(outgoing: Deliverable, transactions: Sequence[Transaction]) -> bool:
    """Makes the jobs wait for the transactions. Returns False if none is open."""
    if not transactions:
        return False
    for transaction in transactions:
        _require_observable(transaction)
    # The jobs are checked now, while the application can still roll back.
    if settings().outbox:
        return defer(outgoing, _rows(outgoing), transactions)
    if isinstance(outgoing, OutgoingSignal):
        check_signal(outgoing)
    elif isinstance(outgoing, ScheduleBatch):
        for change in outgoing.changes:
            check_change(change)
        _warn_of_order()
    elif isinstance(outgoing, Outgoing):
        for spec in outgoing.specs:
            check_payload(spec)
    return defer(outgoing, [], transactions)


@cache
def _warn_of_order() -> None:
    logger.warning(
        "named schedules change after the commit, so of two requests that edit the same one, the earlier may win:"
        ' set RAFTSCHED["OUTBOX"] = True to keep the order of commits'
    )


def _require_observable(transaction: Transaction) -> None:
    alias = transaction.connection.alias
    if transaction.pid != os.getpid():
        raise CannotCallHere(
            f"this process was forked inside a transaction of the database {alias!r}, and will not see its commit:"
            f" fork outside transaction.atomic(). {_SEND_AT_ONCE}"
        )
    if not transaction.is_in_block:
        _require_outbox_in(alias)


def _require_outbox_in(alias: str) -> None:
    """Raises CannotCallHere unless the outbox is on, and is in the database `alias`.

    It is called for a send outside `atomic()` while that database has autocommit off. Without the outbox, such a send
    after the program's last commit would wait for ever, and nobody would notice. Django refuses `on_commit` there too.
    A row in the outbox is like any other write, which the program knows to commit.
    """
    if not (settings().outbox and alias == settings().outbox_database):
        raise CannotCallHere(
            f"autocommit is off for the database {alias!r}: send inside transaction.atomic(using={alias!r}), and the"
            f" job waits for the next commit. {_SEND_AT_ONCE}"
        )
