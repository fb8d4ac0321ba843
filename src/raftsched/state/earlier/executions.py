"""Reads and indexes executions as cluster levels 1 and 2 do.

These levels always handle executions as segments: runs of consecutive ids in the same state, stored as columns. Level 3
can also handle executions with scattered ids as one group of individual rows.
"""

from collections.abc import Iterable, Sequence

from raftsched.store import rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.groups import Group
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.table import Executions, IdRange


class ExecutionsOfLevel2(Executions):
    """Writes the index for execution searches together with each change of an execution.

    The index's rows are therefore part of the state's digest, and must be exactly those that the release of level 2
    writes.
    """

    def gather(self, ids: Sequence[int], *, to_lease: bool = False) -> Sequence[Group]:  # noqa: ARG002
        return self.find(columns.ranges(ids))

    def _stays_a_row(self, one: Segment) -> bool:  # noqa: ARG002
        return False

    def index(self, changed: Sequence[Group], ended_by_ms: int = 0) -> None:
        kinds: dict[int, dict[int, int]] = {}
        times_ms: dict[int, list[int]] = {}
        for alike in _group_by_summary(groups.segments(changed), any_times=bool(ended_by_ms)):
            kind, span = execution_index.summary(alike[0], ended_by_ms)
            for section, bits in execution_index.bits_of([(one.first, one.end) for one in alike]).items():
                by_kind = kinds.setdefault(section, {})
                by_kind[kind] = by_kind.get(kind, 0) | bits
                times_ms.setdefault(section, []).extend(span)
        execution_index.write_sections(self._writer, kinds, times_ms)


class ExecutionsOfLevel1(ExecutionsOfLevel2):
    """Writes no search index, because level 1 has none."""

    def index(self, changed: Sequence[Group], ended_by_ms: int = 0) -> None:
        pass

    def _unindex(self, id_ranges: Sequence[IdRange]) -> None:
        pass


def _group_by_summary(segments: Iterable[Segment], *, any_times: bool) -> Iterable[list[Segment]]:
    """Groups the segments that have the same entry in the search index (`execution_index.summary`)."""
    found: dict[tuple[bytes, bytes, bytes], list[Segment]] = {}
    for one in segments:
        tail = one.extra[: rows.EXECUTION_EXTRA.size]
        found.setdefault((one.state, b"" if any_times else one.times, tail), []).append(one)
    return found.values()
