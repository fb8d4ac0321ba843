"""Makes the sending of a job depend on the commit of the database transactions that are open at that moment."""

from collections.abc import Callable
from functools import partial

from asgiref.sync import sync_to_async
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from raftsched.client.stored_jobs import job_bytes
from raftsched.client.tasks.sending import Outgoing
from raftsched.django.application import app
from raftsched.django.models import OutboxRow
from raftsched.django.outbox import all_rows
from raftsched.django.settings import settings
from raftsched.outbox.table import check_payload, new_rows


class TransactionSender:
    """The Sender of a Django project, which makes the delivery of a task's job depend on a database commit.

    If RAFTSCHED["OUTBOX"] is set, it writes the jobs into the outbox: immediately, or after the commit if only other
    databases than the outbox's have an open transaction. Without the outbox, it sends the jobs after the commit, or
    immediately outside a transaction.
    """

    def send(self, outgoing: Outgoing) -> None:
        if not _defer(outgoing):
            outgoing.deliver()

    async def asend(self, outgoing: Outgoing) -> None:
        # The open transactions are visible only in the thread that runs the ORM for this coroutine.
        if not await sync_to_async(_defer)(outgoing):
            await outgoing.adeliver()


class _AtCommit:
    """An on_commit callback that calls `release` once the transactions of all the given databases have committed."""

    def __init__(self, outgoing: Outgoing, release: Callable[[], object], aliases: list[str]) -> None:
        self.outgoing = outgoing
        self._release = release
        self._commits_left = len(aliases)
        for alias in aliases:
            connections[alias].on_commit(self)

    @property
    def is_waiting(self) -> bool:
        return self._commits_left > 0

    def __call__(self) -> None:
        self._commits_left -= 1
        if not self._commits_left:
            self._release()


def deferred_job(request_id: str) -> bytes | None:
    """Returns the serialized job with this request id, if it has not been sent to the cluster yet.

    Such a job waits for a commit in this thread, or is in the outbox.
    """
    for connection in connections.all(initialized_only=True):
        for _, callback, *_ in connection.run_on_commit:
            if isinstance(callback, _AtCommit) and callback.is_waiting and callback.outgoing.request_id == request_id:
                return job_bytes(callback.outgoing.specs[0], app.namespace)
    if settings().outbox and (row := all_rows().filter(request_id=request_id).first()):
        return bytes(row.job)
    return None


def _is_open(connection: BaseDatabaseWrapper) -> bool:
    """Whether the connection is in a transaction.

    The one that wraps a TestCase does not count: it never commits, and does not exist in production.
    """
    return any(not getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


def _defer(outgoing: Outgoing) -> bool:
    """Writes the jobs to the outbox or defers them until the commit. Returns False if the caller must send them now."""
    aliases = [connection.alias for connection in connections.all(initialized_only=True) if _is_open(connection)]
    if not settings().outbox:
        if aliases:
            for spec in outgoing.specs:
                check_payload(spec)
            _AtCommit(outgoing, outgoing.deliver, aliases)
        return bool(aliases)
    rows = [OutboxRow(**columns) for columns in new_rows(outgoing.specs, app.namespace, outgoing.request_id)]
    write = partial(all_rows().bulk_create, rows)
    if aliases and settings().outbox_database not in aliases:
        _AtCommit(outgoing, write, aliases)
    else:
        write()
    return True
