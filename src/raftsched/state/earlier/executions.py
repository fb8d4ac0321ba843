"""Writes and indexes executions as cluster levels 1 to 3 do, in the forms of store/earlier/executions.py.

Levels 1 and 2 always handle executions as segments: runs of consecutive ids in the same state, stored as columns. Level
3 can also handle executions with scattered ids as one group of individual rows.
"""

from collections.abc import Iterable, Sequence

from raftsched.state.earlier.feed import FeedOfLevel3
from raftsched.store import rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.executions import GroupWriter, IdRange
from raftsched.store.earlier.groups import Group
from raftsched.store.earlier.index_buffer import summary
from raftsched.store.earlier.migration import MigratingExecutions
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.writing import Events
from raftsched.store.id_ranges import ranges_in
from raftsched.store.writer import Writer


class _WriterOfLevel2(GroupWriter):
    """Writes the index for execution searches together with each change of an execution.

    The index's rows are therefore part of the state's digest, and must be exactly those that the release of level 2
    writes.
    """

    def gather(self, ids: Sequence[int], *, to_lease: bool = False) -> Sequence[Group]:  # noqa: ARG002
        return self.find(ranges_in(ids))

    def _stays_a_row(self, one: Segment) -> bool:  # noqa: ARG002
        return False

    def index(self, changed: Sequence[Group], ended_by_ms: int = 0) -> None:
        index_states: dict[int, dict[int, int]] = {}
        times_ms: dict[int, list[int]] = {}
        for alike in _group_by_summary(groups.segments(changed), any_times=bool(ended_by_ms)):
            index_state, time_bounds = summary(alike[0], ended_by_ms)
            for section, bits in execution_index.bits_of([(one.first, one.end) for one in alike]).items():
                by_state = index_states.setdefault(section, {})
                by_state[index_state] = by_state.get(index_state, 0) | bits
                times_ms.setdefault(section, []).extend(time_bounds)
        execution_index.write_sections(self._writer, index_states, times_ms)


class _WriterOfLevel1(_WriterOfLevel2):
    """Writes no search index, because level 1 has none."""

    def index(self, changed: Sequence[Group], ended_by_ms: int = 0) -> None:
        pass

    def _unindex(self, id_ranges: Sequence[IdRange]) -> None:
        pass


def _group_by_summary(segments: Iterable[Segment], *, any_times: bool) -> Iterable[list[Segment]]:
    """Groups the segments that have the same entry in the search index (`summary`)."""
    found: dict[tuple[bytes, bytes, bytes], list[Segment]] = {}
    for one in segments:
        tail = one.extra[: rows.EXECUTION_EXTRA.size]
        found.setdefault((one.state, b"" if any_times else one.times, tail), []).append(one)
    return found.values()


class ExecutionsOfLevel3(MigratingExecutions):
    """Passes the writes of the rules that all levels share to `earlier`, which these levels' commands use directly."""

    def __init__(self, writer: Writer, events: Events) -> None:
        super().__init__(writer, events)
        assert isinstance(events, FeedOfLevel3)
        self.earlier.on_transition = events.groups

    def fit_cache(self, backlog: int, newest: int) -> None:
        """Does nothing, because these levels do not use the cache."""

    def get(self, execution_key: bytes) -> bytes | None:
        return self.earlier.get(execution_key)

    def get_many(self, execution_keys: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        return self.earlier.get_many(execution_keys)

    def append(self, batch: ExecutionBatch) -> None:
        heads = [execution_row[rows.EXECUTION_PREVIOUS.start : columns.STATE_AT] for execution_row in batch.rows()]
        state = batch.row(0)[columns.STATE]
        self.earlier.put_groups([columns.segment(batch.ids.item(0), b"".join(batch.packed_jobs()), heads, state)])

    def add(self, execution_key: bytes, execution_row: bytes) -> None:
        self.earlier.put(execution_key, execution_row)

    def put(self, execution_key: bytes, execution_row: bytes, *, same_state: bool = False) -> None:
        self.earlier.put(execution_key, execution_row, same_state=same_state)

    def put_many(
        self, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes], *, same_state: bool = False
    ) -> None:
        self.earlier.put_many(execution_keys, execution_rows, same_state=same_state)

    def index_range(self, first: int, count: int) -> int:
        segments = self.earlier.find([(first, count)])
        self.earlier.index(segments)
        return len(segments)

    def _remove(self, execution_keys: Sequence[bytes]) -> None:
        self.earlier.delete(execution_keys)


class ExecutionsOfLevel2(ExecutionsOfLevel3):
    earlier_type = _WriterOfLevel2


class ExecutionsOfLevel1(ExecutionsOfLevel3):
    earlier_type = _WriterOfLevel1
