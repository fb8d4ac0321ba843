"""Reads the concurrency and rate limits of queues, tenants and handlers, with their current usage."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from raftsched.state.memory.interned_ids import ID_SPACE
from raftsched.state.queries.pages import Page
from raftsched.state.scheduler.limits import DEFAULT_KEY, slot_of_row
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.queues import limit_rows
from raftsched.v1 import limit_pb2

# A function that counts the leased or running executions under a limit. It gets the limit's slot, the number that
# identifies the limit in memory; see state/scheduler/limits.py.
LeasedUnder = Callable[[int], int]

_KINDS = {
    int(limit_pb2.LIMIT_SCOPE_QUEUE): keys.QUEUE,
    int(limit_pb2.LIMIT_SCOPE_TENANT): keys.TENANT,
    int(limit_pb2.LIMIT_SCOPE_HANDLER): keys.HANDLER,
}
_NOT_THE_DEFAULT = (
    "An earlier release stored the limit of the tenant *, so it limits only a tenant with that very name. If it is "
    "put again, it limits every tenant that has no limit of its own. Do that with `raftsched limit put`, or run "
    "`raftsched limit delete tenant '*'`."
)


@dataclass(frozen=True, slots=True)
class LimitRecord:
    """A limit, with the number of leased executions that currently count against its concurrency."""

    scope: int
    name: str
    row: limit_rows.LimitRow
    leased: int

    @property
    def warning(self) -> str:
        is_literal = keys.limit(self.scope, self.name) == DEFAULT_KEY and not self.row.is_default
        return _NOT_THE_DEFAULT if is_literal else ""


def limit_warning(view: View) -> str:
    """Returns a warning if the tenant `*` has a limit that is not the default for all tenants, and otherwise ""."""
    value = view.get(view.tables.limits, DEFAULT_KEY)
    return _NOT_THE_DEFAULT if value and not limit_rows.LimitRow.unpack(value).is_default else ""


def get_limit(view: View, leased: LeasedUnder, scope: int, name: str) -> LimitRecord | None:
    """Returns the limit with this scope and name, or None."""
    value = view.get(view.tables.limits, key := keys.limit(scope, name))
    return _record(key, value, leased) if value is not None else None


def _record(key: bytes, value: bytes, leased: LeasedUnder) -> LimitRecord:
    row = limit_rows.LimitRow.unpack(value)
    count = 0 if row.is_default else leased(slot_of_row(key, row))
    return LimitRecord(key[keys.KIND], key[keys.AFTER_KIND].decode(), row, count)


def list_limits(
    view: View, leased: LeasedUnder, *, after: tuple[int, str] | None, limit: int
) -> Page[LimitRecord, tuple[int, int]]:
    """Returns a page of limits in order of scope and name, starting after the (scope, name) in `after`.

    The page's `next` is a scope and the interned id of a name. `limit_name` converts that id back.
    """
    items: list[LimitRecord] = []
    for key, value in _following(view, after):
        if len(items) == limit:
            last = items[-1]
            return Page(items, (last.scope, last.row.id), len(items))
        items.append(_record(key, value, leased))
    return Page(items, None, len(items))


def limit_name(view: View, scope: int, number: int) -> str | None:
    """Returns the name with this interned id in a scope; None if there is none."""
    if scope not in _KINDS or number >= ID_SPACE:
        return None
    name = view.get(view.tables.interned, keys.interned_text(_KINDS[scope], number))
    return name.decode() if name is not None else None


def _following(view: View, after: tuple[int, str] | None) -> Iterator[tuple[bytes, bytes]]:
    start = keys.limit(*after)[: keys.MAX_KEY_BYTES] if after is not None else b""
    cursor = view.cursor(view.tables.limits)
    if not cursor.set_range(start):
        return
    for key, value in cursor.iternext():
        if key != start:
            yield key, value
