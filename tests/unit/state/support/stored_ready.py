"""Reads the ready queues from the store, in the forms of all levels."""

from collections.abc import Iterator
from typing import NamedTuple

from raftsched.store.unmigrated.ready_rows import RANGE_COUNT, RANGE_READY_MS, mixed_ranges
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_blocks import read_live


class StoredReady(NamedTuple):
    execution: int
    suspicion: int
    ready_ms: int
    queue: int
    rank: int


def stored_ready(view: View) -> Iterator[StoredReady]:
    if view.entries(view.tables.ready_blocks):
        heads, records, places = read_live(view, ExecutionReader(view).statuses)
        assert len(set(places.tolist())) == len(heads), "a block without a live record"
        for (queue, rank, *_, execution), place in zip(records.tolist(), places.tolist(), strict=True):
            yield StoredReady(execution, heads[place].suspicion, heads[place].ready_ms, queue, rank)
    for run in mixed_ranges(view.cursor(view.tables.mixed_runs)):
        assert run.ready
        for execution, lane in run.ready:
            yield StoredReady(execution, 0, run.ready_ms, *lane_keys.unpack(lane)[:2])
    ordinary = [(b"\0" + key, value) for key, value in view.cursor(view.tables.ready)]
    for key, value in [*ordinary, *view.cursor(view.tables.suspects)]:
        first, ready_ms = int.from_bytes(key[lane_keys.RANGE_FIRST]), int.from_bytes(value[RANGE_READY_MS])
        queue, rank, *_ = lane_keys.unpack(key[1 : 1 + lane_keys.LANE_BYTES])
        for execution in range(first, first + int.from_bytes(value[RANGE_COUNT])):
            yield StoredReady(execution, key[0], ready_ms, queue, rank)
