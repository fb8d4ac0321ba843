"""Implements the transactional outbox with Django's ORM. See docs/outbox.md."""

from collections.abc import Sequence

from django.db import InterfaceError, OperationalError, connections
from django.db.models import BigIntegerField, Count, Min, Q, QuerySet, Value
from django.db.models.functions import Coalesce

from raftsched.django.application import app
from raftsched.django.models import OutboxRow
from raftsched.django.settings import settings
from raftsched.outbox.relay import Relay
from raftsched.outbox.table import Claimed, SetAside


def relay() -> Relay:
    """Returns a relay, which sends the rows of the project's outbox to its cluster as jobs."""
    return Relay(_Rows(), app.client, **{str(name): span for name, span in settings().relay.items()})


def all_rows() -> QuerySet[OutboxRow]:
    """Returns the outbox's rows.

    Database routers are bypassed, because a lagging read replica would not show which rows a relay has just claimed.
    """
    return OutboxRow.objects.using(settings().outbox_database)


class _Rows:
    """Implements the Table protocol of `outbox/table.py`. Each statement runs in autocommit mode."""

    failures = (OperationalError, InterfaceError)

    def claim(self, claim_id: str, now_ms: int, until_ms: int, limit: int) -> Sequence[Claimed]:
        due = all_rows().filter(due_ms__lte=now_ms)
        ids = list(due.order_by("id").values_list("id", flat=True)[:limit])
        if not ids:
            return []
        first_ms = Coalesce("first_claimed_ms", Value(now_ms), output_field=BigIntegerField())
        due.filter(id__in=ids).update(claim=claim_id, due_ms=until_ms, first_claimed_ms=first_ms)
        claimed = all_rows().filter(id__in=ids, claim=claim_id).order_by("id")
        rows = (Claimed(*found) for found in claimed.values_list(*Claimed._fields))
        # Some drivers return a memoryview.
        return [row._replace(job=bytes(row.job)) for row in rows]

    def delete(self, rows: Sequence[Claimed]) -> None:
        _among(rows).delete()

    def set_aside(self, row: Claimed, error: str) -> None:
        _among([row]).update(due_ms=None, error=error)

    def count(self) -> tuple[int, int | None, int]:
        found = all_rows().aggregate(
            waiting=Count("due_ms"), oldest_ms=Min("written_ms", filter=Q(due_ms__isnull=False)), rows=Count("id")
        )
        return found["waiting"], found["oldest_ms"], found["rows"] - found["waiting"]

    def rows_set_aside(self) -> Sequence[SetAside]:
        return [SetAside(*found) for found in _set_aside().order_by("id").values_list(*SetAside._fields)]

    def retry(self, row_id: int) -> bool:
        return bool(_set_aside().filter(id=row_id).update(due_ms=0, claim=None, first_claimed_ms=None, error=None))

    def discard(self, row_id: int) -> bool:
        deleted, _ = _set_aside().filter(id=row_id).delete()
        return bool(deleted)

    def rest(self) -> None:
        connections[settings().outbox_database].close()


def _among(rows: Sequence[Claimed]) -> QuerySet[OutboxRow]:
    return all_rows().filter(id__in=[row.id for row in rows], request_id__in=[row.request_id for row in rows])


def _set_aside() -> QuerySet[OutboxRow]:
    return all_rows().filter(due_ms__isnull=True)
