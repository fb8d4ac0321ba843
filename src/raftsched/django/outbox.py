"""Implements the transactional outbox with Django's ORM. See docs/outbox.md."""

import contextlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any

from django.db import Error, connections, transaction
from django.db.models import BigIntegerField, Case, Count, Min, Q, QuerySet, Value, When
from django.db.models.functions import Coalesce, Length

from raftsched.django.application import app
from raftsched.django.models import OutboxRow
from raftsched.django.settings import settings
from raftsched.outbox import mysql, schedule_rows
from raftsched.outbox.due_offsets import DUE_OFFSETS_MS
from raftsched.outbox.relay import Relay
from raftsched.outbox.table import TABLE_NAME, Claimed, SetAside, ids_that_fit

# Old versions of SQLite allow only 999 parameters in a statement.
ROWS_PER_STATEMENT = 400
# MySQL drops the connection if a statement exceeds `max_allowed_packet`, and escaping can double a job's size.
_INSERT_BYTES = 4 << 20
# On MySQL, each row is claimed by a statement of its own. The ORM would take longer to build it than the server to run
# it. _DUE_AT is `due_at`, and its parameters are the time and _OFFSETS.
_DUE_AT = "%s + CASE " + "WHEN request_id LIKE BINARY %s THEN %s " * len(DUE_OFFSETS_MS) + "ELSE 0 END"
_OFFSETS = [value for prefix, suffix, offset_ms in DUE_OFFSETS_MS for value in (f"{prefix}%{suffix}", offset_ms)]
_CLAIM_ON_MYSQL = (
    f"UPDATE {TABLE_NAME} SET claim = %s, due_ms = {_DUE_AT}, first_claimed_ms = COALESCE(first_claimed_ms, %s) "
    f"WHERE id = %s AND due_ms <= {_DUE_AT}"
)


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


@contextlib.contextmanager
def committed_rows(database: str | None = None) -> Iterator[QuerySet[OutboxRow]]:
    """Yields the outbox's rows, for reads and updates that must not wait for other transactions' inserts.

    On MySQL the block is a transaction, as `outbox/mysql.py` describes, unless the caller is in one already.
    """
    rows = all_rows(database)
    connection = connections[rows.db]
    if connection.vendor in mysql.NAMES and connection.get_autocommit():
        with transaction.atomic(using=rows.db), connection.cursor() as cursor:
            cursor.execute(mysql.READ_COMMITTED)
            yield rows
    else:
        yield rows


def insert_rows(rows: Sequence[dict[str, Any]]) -> None:
    """Inserts all rows or none. Each is given as its column values."""
    largest_bytes = max((len(columns["job"]) for columns in rows), default=1)
    batch_size = max(1, min(ROWS_PER_STATEMENT, _INSERT_BYTES // largest_bytes))
    all_rows().bulk_create((OutboxRow(**columns) for columns in rows), batch_size=batch_size)


def delete_rows(keys: Iterable[tuple[int, str]], database: str | None = None) -> None:
    """Deletes the rows that have these ids and request ids."""
    ordered = sorted(keys)
    with committed_rows(database) as rows:
        if (connection := connections[rows.db]).vendor in mysql.NAMES:
            with connection.cursor() as cursor:
                cursor.executemany(f"DELETE FROM {TABLE_NAME} WHERE id = %s AND request_id = %s", ordered)
        else:
            for start in range(0, len(ordered), ROWS_PER_STATEMENT):
                rows.filter(_is_among(ordered[start : start + ROWS_PER_STATEMENT])).delete()


def update_rows(rows: QuerySet[OutboxRow], **values: object) -> None:
    """Updates the rows of a query on `committed_rows`."""
    if connections[rows.db].vendor not in mysql.NAMES:
        rows.update(**values)
        return
    for row_id in rows.order_by("id").values_list("id", flat=True):
        rows.filter(id=row_id).update(**values)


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
    offsets = (
        When(request_id__startswith=prefix, request_id__endswith=suffix, then=Value(time_ms + offset_ms))
        for prefix, suffix, offset_ms in DUE_OFFSETS_MS
    )
    return Case(*offsets, default=Value(time_ms), output_field=BigIntegerField())


def _is_among(keys: Sequence[tuple[int, str]]) -> Q:
    return Q(id__in=[row_id for row_id, _ in keys], request_id__in=[request_id for _, request_id in keys])


def _keys(rows: Sequence[Claimed]) -> list[tuple[int, str]]:
    return [(row.id, row.request_id) for row in rows]


def _claimed(query: QuerySet[OutboxRow]) -> list[Claimed]:
    rows = (Claimed(*found) for found in query.values_list(*Claimed._fields))
    # Some drivers return a memoryview.
    return [row._replace(job=bytes(row.job)) for row in rows]


class _Rows:
    """Implements the Table protocol of `outbox/table.py`. Each call commits its own changes."""

    failures = (Error,)

    def __init__(self, database: str) -> None:
        self._database = database

    def due(self, now_ms: int, limit: int, *, has_error: bool) -> Sequence[tuple[int, int]]:
        with committed_rows(self._database) as rows:
            due = rows.filter(due_ms__lte=due_at(now_ms), error__isnull=not has_error)
            return list(due.order_by("due_ms" if has_error else "id").values_list("id", Length("job"))[:limit])

    def claim(self, ids: Sequence[int], claim_id: str, now_ms: int, until_ms: int) -> Sequence[Claimed]:
        if (connection := connections[self._database]).vendor in mysql.NAMES:
            with committed_rows(self._database), connection.cursor() as cursor:
                each = [(claim_id, until_ms, *_OFFSETS, now_ms, one, now_ms, *_OFFSETS) for one in sorted(ids)]
                cursor.executemany(_CLAIM_ON_MYSQL, each)
        else:
            first_ms = Coalesce("first_claimed_ms", Value(now_ms), output_field=BigIntegerField())
            is_due = Q(id__in=ids, due_ms__lte=due_at(now_ms))
            self._update(is_due, claim=claim_id, due_ms=due_at(until_ms), first_claimed_ms=first_ms)
        with committed_rows(self._database) as rows:
            return _claimed(rows.filter(id__in=ids, claim=claim_id).order_by("id"))

    def claimed_between(
        self, after_id: int, before_id: int, handlers: Collection[str], limit: int, *, set_aside: bool
    ) -> Sequence[Claimed]:
        is_between = Q(id__gt=after_id, id__lt=before_id, handler__in=handlers)
        is_claimed = Q(first_claimed_ms__isnull=False) | Q(request_id__startswith=schedule_rows.REQUEST_ID_PREFIX)
        with committed_rows(self._database) as rows:
            found = rows.filter(is_between, is_claimed, due_ms__isnull=set_aside).order_by("id")
            fitting = ids_that_fit(found.values_list("id", Length("job"))[:limit])
            return _claimed(found[: len(fitting)])

    def pin(self, row: Claimed, job: bytes) -> bytes | None:
        with committed_rows(self._database) as rows:
            own = rows.filter(_is_among(_keys([row])))
            own.alias(size_bytes=Length("job")).filter(size_bytes=len(row.job)).update(job=job)
            return next((bytes(stored) for stored in own.values_list("job", flat=True)), None)

    def delete(self, rows: Sequence[Claimed]) -> None:
        delete_rows(_keys(rows), self._database)

    def set_aside(self, row: Claimed, error: str) -> None:
        self._update(_is_among(_keys([row])), due_ms=None, error=error)

    def record_error(self, rows: Sequence[Claimed], error: str) -> None:
        self._update(_is_among(_keys(rows)), error=error)

    def hold(self, row: Claimed, error: str, until_ms: int) -> None:
        self._update(_is_among(_keys([row])) & Q(due_ms__isnull=False), error=error, due_ms=due_at(until_ms))

    def count(self) -> tuple[int, int | None, int]:
        oldest_ms = Min("written_ms", filter=Q(due_ms__isnull=False))
        with committed_rows(self._database) as rows:
            found = rows.aggregate(waiting=Count("due_ms"), oldest_ms=oldest_ms, rows=Count("id"))
        return found["waiting"], found["oldest_ms"], found["rows"] - found["waiting"]

    def rows_set_aside(self) -> Sequence[SetAside]:
        with committed_rows(self._database) as rows:
            set_aside = rows.filter(due_ms__isnull=True).order_by("id")
            return [SetAside(*found) for found in set_aside.values_list(*SetAside._fields)]

    def retry(self, row_id: int) -> bool:
        with committed_rows(self._database) as rows:
            row = rows.filter(id=row_id, due_ms__isnull=True)
            # The read comes first, because on MySQL the write would wait if the id is that of an uncommitted row.
            return row.exists() and bool(row.update(due_ms=due_at(0), claim=None, first_claimed_ms=None))

    def discard(self, row_id: int) -> bool:
        with committed_rows(self._database) as rows:
            row = rows.filter(id=row_id, due_ms__isnull=True)
            return row.exists() and bool(row.delete()[0])

    def use_autocommit(self) -> None:
        use_autocommit(self._database)

    def rest(self) -> None:
        connection = connections[self._database]
        if connection.vendor == "postgresql" and connection.connection is not None:
            # The driver's connection is closed too, because Django's `close` would only return it to its pool. After a
            # failover, that connection may lead to a server that stays read-only.
            connection.connection.close()
        connection.close()

    def _update(self, condition: Q, **values: object) -> None:
        with committed_rows(self._database) as rows:
            update_rows(rows.filter(condition), **values)
