"""Keeps the outbox rows that change the same named schedule in the order of their ids.

A row is sent only after the earlier rows that share a schedule with it, even if another relay has claimed those. So a
slow relay's repeat undoes nothing: the cluster recognizes it by its request id.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from raftsched.outbox.schedule_rows import Mark, Scope, is_schedule, scope_of
from raftsched.outbox.table import Claimed

Scoped = tuple[Claimed, Scope]


def with_earlier(claimed: Sequence[Claimed], waiting: Callable[[], Iterable[Claimed]]) -> list[Scoped]:
    """Returns the claimed rows, and those of the waiting ones that must precede them, by id.

    Only these are kept in memory. A removal by prefix has predecessors of its own, so `waiting` is read again until it
    adds nothing.
    """
    found: dict[int, Scoped] = {}
    last_ids: dict[Mark, int] = {}
    added = [(row, scope_of(row)) for row in claimed]
    while added:
        for row, scope in added:
            found[row.id] = row, scope
            last_ids.update({mark: max(row.id, last_ids.get(mark, 0)) for mark in scope.marks})
        others = ((row, scope_of(row)) for row in waiting() if is_schedule(row) and row.id not in found)
        added = [(row, scope) for row, scope in others if any(row.id < last_ids.get(one, 0) for one in scope.probes)]
    return [found[row_id] for row_id in sorted(found)]


def waves(rows: Sequence[Scoped]) -> list[list[Scoped]]:
    """Groups rows into waves, each of which must be complete before the next. A wave has no schedule twice."""
    last_wave: dict[Mark, int] = {}
    found: list[list[Scoped]] = []
    for row, scope in rows:
        wave = 1 + max(last_wave.get(mark, -1) for mark in scope.probes)
        last_wave.update({mark: max(wave, last_wave.get(mark, 0)) for mark in scope.marks})
        if wave == len(found):
            found.append([])
        found[wave].append((row, scope))
    return found


def replaced(set_aside: Iterable[Claimed], wave: Sequence[Scoped]) -> Iterator[tuple[Claimed, int]]:
    """Yields each set-aside row whose retry would undo a later save or removal in the wave, with the id of that."""
    later = {scope.replaces: row.id for row, scope in wave}
    for row in filter(is_schedule, set_aside):
        if (later_id := max(later.get(mark, 0) for mark in scope_of(row).probes)) > row.id:
            yield row, later_id
