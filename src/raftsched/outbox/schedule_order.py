"""Keeps the outbox rows that change the same named schedule in the order of their ids.

A row is sent only after the earlier rows that share a schedule with it, even if another relay has claimed those. So a
slow relay's repeat undoes nothing: the cluster recognizes it by its request id.
"""

from collections.abc import Iterable, Iterator, Sequence

from raftsched.outbox.schedule_rows import Mark, Scope, is_schedule, scope_of
from raftsched.outbox.table import Claimed

Scoped = tuple[Claimed, Scope]


def with_earlier(claimed: Sequence[Claimed], waiting: Iterable[Claimed]) -> list[Scoped]:
    """Returns the claimed rows, and those of the waiting ones that must precede them, by id."""
    own_ids, marks, found = {row.id for row in claimed}, set[Mark](), []
    others = (row for row in waiting if is_schedule(row) and row.id not in own_ids)
    for row in sorted([*claimed, *others], key=lambda row: row.id, reverse=True):
        if not marks.isdisjoint((scope := scope_of(row)).probes) or row.id in own_ids:
            marks.update(scope.marks)
            found.append((row, scope))
    return found[::-1]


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
