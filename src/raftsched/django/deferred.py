"""Keeps the sends of a transaction until it ends, and then delivers them together or drops them."""

import contextlib
import enum
import logging
import uuid
import weakref
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, cast

from django.db import Error
from django.db.models import Max, Q

from raftsched.client.tasks.cancels import OutgoingCancel
from raftsched.client.tasks.delivery import Deliverable, deliver_together
from raftsched.client.tasks.named_schedules import ScheduleBatch
from raftsched.client.tasks.sending import Outgoing
from raftsched.client.transport import request_ids
from raftsched.django.outbox import (
    ROWS_PER_STATEMENT,
    all_rows,
    committed_rows,
    delete_rows,
    due_at,
    insert_rows,
    update_rows,
)
from raftsched.django.settings import settings
from raftsched.django.transactions import Transaction

logger = logging.getLogger(__name__)

_UNDECIDED = (
    "the outbox's database has committed, but the transaction of another database had not ended;"
    " retry the row if that transaction was committed, and discard it otherwise"
)


class _State(enum.Enum):
    WAITING = enum.auto()
    DROPPED = enum.auto()
    # Delivered, refused, or written to the outbox.
    DONE = enum.auto()


class _Send:
    """A send or other change that waits for one or more transactions, and is in the Batch of each.

    It leaves WAITING once: for DROPPED at the first rollback, or for DONE at the last commit.
    """

    def __init__(self, outgoing: Deliverable, rows: Sequence[dict[str, Any]], commits_left: int) -> None:
        self.outgoing = outgoing
        # The columns of its outbox rows; empty without the outbox.
        self.rows = rows
        self.commits_left = commits_left
        self.state = _State.WAITING
        # These two are set if `Batch.prepare` writes the rows as *set aside*, so that no relay sends them yet. The rows
        # are found again by this value in their column `claim`. Their ids are above `after_id`, which spares a table
        # scan.
        self.claim = ""
        self.after_id = 0


@dataclass(slots=True)
class _Step:
    """A handler's step that has written in one or more transactions, and is in the Batch of each."""

    on_commit: Callable[[], None]
    on_rollback: Callable[[], None]
    # It never reaches 0 after a rollback.
    commits_left: int


# The sends by request id, for as long as a Batch has them.
_sends: weakref.WeakValueDictionary[str, _Send] = weakref.WeakValueDictionary()


def defer(outgoing: Deliverable, rows: Sequence[dict[str, Any]], transactions: Sequence[Transaction]) -> bool:
    """Makes the send wait for the transactions. Returns False if other threads have just ended all of them."""
    with _open_batches(transactions) as batches:
        send = _sends[outgoing.request_id] = _Send(outgoing, rows, len(batches))
        for batch in batches:
            batch.add(send)
    return bool(batches)


def defer_step(
    on_commit: Callable[[], None], on_rollback: Callable[[], None], transactions: Sequence[Transaction]
) -> bool:
    """Makes a step's completion wait for the transactions. Returns False if none is open."""
    with _open_batches(transactions) as batches:
        step = _Step(on_commit, on_rollback, len(batches))
        for batch in batches:
            batch.add_step(step)
    return bool(batches)


@contextlib.contextmanager
def _open_batches(transactions: Sequence[Transaction]) -> Iterator[list["Batch"]]:
    """Yields the batches of the transactions that are still open, and keeps those from ending meanwhile."""
    with contextlib.ExitStack() as locks:
        for transaction in sorted(transactions, key=id):
            locks.enter_context(transaction.lock)
        still_open = [transaction for transaction in transactions if transaction.is_open]
        for transaction in still_open:
            if transaction.pending is None:
                transaction.pending = Batch(transaction)
        yield [cast("Batch", transaction.pending) for transaction in still_open]


def waiting_send(request_id: str) -> Outgoing | None:
    """Returns the send with this request id, if it waits for a commit in this process."""
    send = _sends.get(request_id)
    return send.outgoing if send and send.state is _State.WAITING and isinstance(send.outgoing, Outgoing) else None


def has_waiting_sends(transaction: Transaction) -> bool:
    """Whether a send waits for the transaction's commit."""
    batch = transaction.pending
    return isinstance(batch, Batch) and any(send.state is _State.WAITING for send in reversed(batch._sends))


class Batch:
    """The sends and steps of one transaction. Implements the Pending protocol of `transactions.py`.

    Sends are delivered by an on_commit callback that the first one registers, so that later callbacks can read their
    job ids. If an earlier callback raises, `finish` delivers them instead. Failures are raised only by `finish`,
    because Django would drop the callbacks after one that raises. A manual transaction (one with autocommit off) gets
    no callback, because Django would not run the callback until autocommit is on again.
    """

    def __init__(self, transaction: Transaction) -> None:
        self._connection = transaction.connection
        self._is_manual = transaction.is_manual
        self._awaits_capture = transaction.awaits_capture
        self._sends: list[_Send] = []
        # Each step, with the number of sends and steps before it.
        self._steps: list[tuple[int, _Step]] = []
        # The number of leading sends whose `commits_left` has already been decremented for this transaction.
        self._committed = 0
        # Dropped sends whose rows are in the outbox already.
        self._to_delete: list[_Send] = []
        self._failed: list[tuple[Deliverable, Exception]] = []

    def __len__(self) -> int:
        return len(self._sends) + len(self._steps)

    def add(self, send: _Send) -> None:
        # Normally only the first send registers a callback. In a TestCase without `simulated_commits` every send does,
        # because the test may enter `captureOnCommitCallbacks` at any point.
        is_first = self._committed == len(self._sends)
        if (is_first or self._awaits_capture) and self._connection.in_atomic_block and not self._is_manual:
            self._connection.on_commit(self._on_commit)
        self._sends.append(send)

    def add_step(self, step: _Step) -> None:
        self._steps.append((len(self), step))

    def roll_back_to(self, count: int) -> None:
        while self._steps and self._steps[-1][0] >= count:
            self._steps.pop()[1].on_rollback()
        count -= len(self._steps)
        for send in self._sends[count:]:
            if send.state is _State.WAITING:
                send.state = _State.DROPPED
                request_ids.keep(send.outgoing.request_id)
                if send.claim:
                    self._to_delete.append(send)
        del self._sends[count:]
        self._committed = min(self._committed, count)

    def prepare(self) -> None:
        """Writes the outbox rows, if this is a transaction of the outbox's database.

        If a send also waits for another database, its rows are set aside until that database commits. If the process
        dies between the two commits, they stay set aside until an operator retries or discards them.
        """
        if self._connection.alias != settings().outbox_database:
            return
        sends = [send for send in self._sends if send.rows and send.state is _State.WAITING and not send.claim]
        if undecided := [send for send in sends if send.commits_left > 1]:
            after_id = all_rows().aggregate(last=Max("id"))["last"] or 0
            for send in undecided:
                send.claim, send.after_id = uuid.uuid4().hex, after_id
        _write(sends)
        for send in sends:
            if not send.claim:
                send.state = _State.DONE

    def finish(self, *, may_raise: bool) -> None:
        try:
            for is_of_sends in _conditions(self._to_delete):
                with committed_rows() as rows:
                    delete_rows(rows.filter(is_of_sends).values_list("id", "request_id"))
        except Error:
            logger.exception("outbox rows of a rolled-back transaction stay set aside; discard them")
        # In a TestCase without `simulated_commits`, delivery is left to `captureOnCommitCallbacks`, unless the sends go
        # through the outbox.
        if not self._awaits_capture or settings().outbox:
            self._commit()
        try:
            for _, step in self._steps:
                step.commits_left -= 1
                if not step.commits_left:
                    step.on_commit()
        finally:
            self._report(may_raise=may_raise)

    def _on_commit(self) -> None:
        self._commit()
        if self._awaits_capture:
            self._report(may_raise=True)

    def _commit(self) -> None:
        """Records this commit once in each send, and delivers the sends that wait for no other transaction."""
        sends = self._sends[self._committed :]
        self._committed = len(self._sends)
        ready = []
        for send in sends:
            send.commits_left -= 1
            if not send.commits_left and send.state is _State.WAITING:
                send.state = _State.DONE
                ready.append(send)
        if direct := [send.outgoing for send in ready if not send.rows]:
            self._failed += deliver_together(direct)
        if for_outbox := [send for send in ready if send.rows]:
            try:
                _write([send for send in for_outbox if not send.claim])
                for is_of_sends in _conditions([send for send in for_outbox if send.claim]):
                    with committed_rows() as rows:
                        update_rows(rows.filter(is_of_sends), due_ms=due_at(0), claim=None, error=None)
            except Error as error:
                self._failed += [(send.outgoing, error) for send in for_outbox]

    def _report(self, *, may_raise: bool) -> None:
        """Logs the failed sends. With `may_raise`, the error of the first one is raised instead of logged."""
        failed, self._failed = self._failed, []
        if unraised := failed[1:] if may_raise else failed:
            lines = "".join(f"\n{_describe(outgoing)}: {type(error).__name__}: {error}" for outgoing, error in unraised)
            logger.error("a transaction was committed, but %d of its sends failed:%s", len(failed), lines)
        if may_raise and failed:
            outgoing, error = failed[0]
            others = f" {len(unraised)} more sends failed; see the log." if unraised else ""
            error.add_note(f"The transaction was committed, but the send of {_describe(outgoing)} failed.{others}")
            raise error


def _write(sends: Sequence[_Send]) -> None:
    rows = []
    for send in sends:
        set_aside = {"due_ms": None, "claim": send.claim, "error": _UNDECIDED} if send.claim else {}
        rows += [columns | set_aside for columns in send.rows]
    insert_rows(rows)


def _conditions(sends: Sequence[_Send]) -> Iterator[Q]:
    """Yields conditions that together select the rows which `Batch.prepare` has set aside for the sends."""
    for start in range(0, len(sends), ROWS_PER_STATEMENT):
        some = sends[start : start + ROWS_PER_STATEMENT]
        after_id = min(send.after_id for send in some)
        yield Q(id__gt=after_id, claim__in=[send.claim for send in some])


def _describe(outgoing: Deliverable) -> str:
    if isinstance(outgoing, OutgoingCancel):
        return f"a cancel for {outgoing.cancel.handler}"
    if isinstance(outgoing, ScheduleBatch):
        others = f", and {len(outgoing.changes) - 1:,} more" if outgoing.changes[1:] else ""
        return f"a change of the schedule {outgoing.changes[0].job_name}{others}"
    if not isinstance(outgoing, Outgoing):
        return f"the signal {outgoing.request.signal!r} to {outgoing.handler}"
    handlers = ", ".join(sorted({str(spec.handler) for spec in outgoing.specs}))
    return f"{handlers} (request id {outgoing.request_id})"
