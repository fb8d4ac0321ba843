"""Reads the ready queues from the store."""

from collections.abc import Iterator
from typing import NamedTuple

from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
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
