"""Implements the transactional outbox with Django's ORM. See docs/outbox.md."""

from collections.abc import Collection, Sequence

from django.db import Error, connections
from django.db.models import BigIntegerField, Case, Count, Min, Q, QuerySet, Value, When
from django.db.models.functions import Coalesce, Length

from raftsched.django.application import app
from raftsched.django.models import OutboxRow
from raftsched.django.settings import settings
from raftsched.outbox import schedule_rows, signal_rows
from raftsched.outbox.relay import Relay
from raftsched.outbox.table import Claimed, SetAside, ids_that_fit


def relay(database: str | None = None) -> Relay:
    """Returns a relay, which sends the rows of the project's outbox to its cluster as jobs.

    `database` is the alias of the database with the table. The default is RAFTSCHED["OUTBOX_DATABASE"].
    """
    timing = {str(name): duration for name, duration in settings().relay.items()}
    return Relay(_Rows(database or settings().outbox_database), app.client, **timing)


def all_rows(database: str | None = None) -> QuerySet[OutboxRow]:
    """Returns the outbox's rows.

    Database routers are bypassed, because a lagging read replica would not show which rows a relay has just claimed.
    """
    return OutboxRow.objects.using(database or settings().outbox_database)


def use_autocommit(database: str | None = None) -> None:
    """Turns autocommit on for this thread's connection to the outbox, if the database's settings turn it off."""
    connection = connections[database or settings().outbox_database]
    if not (connection.settings_dict["AUTOCOMMIT"] or connection.in_atomic_block or connection.get_autocommit()):
        # Any earlier read has begun a transaction. It is committed first, because PostgreSQL's driver refuses to turn
        # autocommit on within one.
        connection.commit()
        connection.set_autocommit(True)


def due_at(time_ms: int) -> Case:
    """Returns the value of `due_ms` for a row that is due at this time. A signal's and a schedule's have an offset."""
    is_schedule = Q(request_id__startswith=schedule_rows.REQUEST_ID_PREFIX)
    offset_of = (
        (Q(request_id__startswith=signal_rows.REQUEST_ID_PREFIX), signal_rows.DUE_OFFSET_MS),
        (is_schedule & Q(request_id__endswith=schedule_rows.REQUEST_ID_SUFFIX), schedule_rows.DUE_OFFSET_MS),
        (is_schedule, schedule_rows.EARLIER_DUE_OFFSET_MS),
    )
    offsets = (When(kind, then=Value(time_ms + offset_ms)) for kind, offset_ms in offset_of)
    return Case(*offsets, default=Value(time_ms), output_field=BigIntegerField())


def _claimed(query: QuerySet[OutboxRow]) -> list[Claimed]:
    rows = (Claimed(*found) for found in query.values_list(*Claimed._fields))
    # Some drivers return a memoryview.
    return [row._replace(job=bytes(row.job)) for row in rows]


class _Rows:
    """Implements the Table protocol of `outbox/table.py`. Each statement runs in autocommit mode."""

    failures = (Error,)

    def __init__(self, database: str) -> None:
        self._database = database

    def due(self, now_ms: int, limit: int, *, has_error: bool) -> Sequence[tuple[int, int]]:
        due = all_rows(self._database).filter(due_ms__lte=due_at(now_ms), error__isnull=not has_error)
        return list(due.order_by("due_ms" if has_error else "id").values_list("id", Length("job"))[:limit])

    def claim(self, ids: Sequence[int], claim_id: str, now_ms: int, until_ms: int) -> Sequence[Claimed]:
        due = all_rows(self._database).filter(id__in=ids, due_ms__lte=due_at(now_ms))
        first_ms = Coalesce("first_claimed_ms", Value(now_ms), output_field=BigIntegerField())
        due.update(claim=claim_id, due_ms=due_at(until_ms), first_claimed_ms=first_ms)
        return _claimed(all_rows(self._database).filter(id__in=ids, claim=claim_id).order_by("id"))

    def claimed_between(
        self, after_id: int, before_id: int, handlers: Collection[str], limit: int, *, set_aside: bool
    ) -> Sequence[Claimed]:
        rows = all_rows(self._database).filter(id__gt=after_id, id__lt=before_id, handler__in=handlers)
        is_claimed = Q(first_claimed_ms__isnull=False) | Q(request_id__startswith=schedule_rows.REQUEST_ID_PREFIX)
        rows = rows.filter(is_claimed, due_ms__isnull=set_aside).order_by("id")
        fitting = ids_that_fit(rows.values_list("id", Length("job"))[:limit])
        return _claimed(rows[: len(fitting)])

    def delete(self, rows: Sequence[Claimed]) -> None:
        self._among(rows).delete()

    def set_aside(self, row: Claimed, error: str) -> None:
        self._among([row]).update(due_ms=None, error=error)

    def record_error(self, rows: Sequence[Claimed], error: str) -> None:
        self._among(rows).update(error=error)

    def count(self) -> tuple[int, int | None, int]:
        found = all_rows(self._database).aggregate(
            waiting=Count("due_ms"), oldest_ms=Min("written_ms", filter=Q(due_ms__isnull=False)), rows=Count("id")
        )
        return found["waiting"], found["oldest_ms"], found["rows"] - found["waiting"]

    def rows_set_aside(self) -> Sequence[SetAside]:
        return [SetAside(*found) for found in self._set_aside().order_by("id").values_list(*SetAside._fields)]

    def retry(self, row_id: int) -> bool:
        return bool(self._set_aside().filter(id=row_id).update(due_ms=due_at(0), claim=None, first_claimed_ms=None))

    def discard(self, row_id: int) -> bool:
        deleted, _ = self._set_aside().filter(id=row_id).delete()
        return bool(deleted)

    def use_autocommit(self) -> None:
        use_autocommit(self._database)

    def rest(self) -> None:
        connection = connections[self._database]
        if connection.vendor == "postgresql" and connection.connection is not None:
            # The driver's connection is closed too, because Django's `close` would only return it to its pool. After a
            # failover, that connection may lead to a server that stays read-only.
            connection.connection.close()
        connection.close()

    def _among(self, rows: Sequence[Claimed]) -> QuerySet[OutboxRow]:
        ids, request_ids = [row.id for row in rows], [row.request_id for row in rows]
        return all_rows(self._database).filter(id__in=ids, request_id__in=request_ids)

    def _set_aside(self) -> QuerySet[OutboxRow]:
        return all_rows(self._database).filter(due_ms__isnull=True)
