"""Reads the pages of a search as ids, and checks the invariant of the execution index."""

from collections.abc import Callable, Iterable
from typing import Any

from raftsched.state.queries.pages import Position
from raftsched.state.queries.search.progress import Progress, take
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1 import execution_pb2


def page_of(
    scan: Iterable[Progress[Position]], limit: int = 1_000, max_cost: int = 10**9
) -> tuple[list[int], Position | None]:
    page = take(scan, limit=limit, max_cost=max_cost)
    return [number for number, _ in page.items], page.next


def all_pages(
    scan: Callable[[Any], Iterable[Progress[Any]]], start: Any, limit: int = 1_000, max_cost: int = 10**9
) -> list[int]:
    found: list[int] = []
    while start is not None:
        ids, following = page_of(scan(start), limit, max_cost)
        assert following != start, "the search stands still"
        found, start = found + ids, following
    return found


def change_ms(row: rows.ExecutionRow) -> int:
    if row.status == execution_pb2.EXECUTION_STATE_DEAD_LETTER:
        return row.changed_ms
    return max(row.fired_ms, row.leased_ms, row.started_ms, row.ended_ms)


def check_index(view: View) -> None:
    """Asserts that the index has the state and time of each execution, and nothing else."""
    indexed, spans = set(), set()
    view.catch_up()
    for key, value in view.cursor(view.tables.execution_index):
        kind, block = key[0], keys.unpack_id(key[1:])
        if kind in execution_index.INDEX_STATES:
            assert any(value)
            digits = enumerate(f"{int.from_bytes(value):b}"[::-1], block << execution_index.SECTION_BITS)
            indexed |= {(execution, kind) for execution, digit in digits if digit == "1"}
        else:
            spans.add((kind - 128, block))
    for key, value in ExecutionReader(view).scan():
        execution, row = keys.unpack_id(key), rows.ExecutionRow.unpack(value)
        if row.status != execution_pb2.EXECUTION_STATE_SUCCEEDED or len(value) > rows.EXECUTION_BYTES:
            entry = execution, execution_index.RESOLVED if row.replayed_as else row.status
            assert entry in indexed, f"the index lacks {entry}"
            indexed.discard(entry)
        for bits in execution_index.BOUNDS_BITS:
            spans.discard((bits, execution >> bits))
            earliest_ms, latest_ms = execution_index.time_bounds_ms(view, bits, execution) or (1, 0)
            assert earliest_ms <= change_ms(row) <= latest_ms, f"execution {execution} is outside its span"
    assert not indexed | spans, f"the index has too much: {indexed | spans}"
