"""Updates the execution index (store/executions/index.py) from segments and row groups, as level 3 does.

A *section* is an aligned range of 1,024 execution ids. The index has a bitmap for each section and *index state*
(roughly, an execution state), and *time bounds*, which enclose the times of the executions' latest events.
"""

from collections import defaultdict
from collections.abc import Iterable

from raftsched.model.transitions import ExecutionState
from raftsched.store.executions.index import (
    INDEX_STATES,
    RESOLVED,
    SECTION_BITS,
    change_ms,
    is_resolved,
    write_sections,
)
from raftsched.store.unmigrated.columns import Segment
from raftsched.store.unmigrated.groups import Group
from raftsched.store.writer import Writer

_SECTION = 1 << SECTION_BITS
_UNCHANGED = b"\xff"
# For each index state, a translation table that turns that index state's byte into b"1" and every other byte into b"0".
_DIGITS = {index_state: b"0" * index_state + b"1" + b"0" * (255 - index_state) for index_state in (0, *INDEX_STATES)}
_SUCCEEDED, _DEAD_LETTER = int(ExecutionState.SUCCEEDED), int(ExecutionState.DEAD_LETTER)


class GroupIndexBuffer:
    """Buffers changes to the index, and writes each section once before the commit. Only the core thread uses it.

    Without the buffer, a lease of scattered executions would rewrite a section for nearly every execution.

    Invariant: the resulting rows do not depend on when the buffer is flushed. Replicas commit, and so flush, after
    different log entries, and must still end up with the same rows.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        # By section: a byte for each execution, with its new index state (0: in no bitmap) or _UNCHANGED.
        self._new_states: defaultdict[int, bytearray] = defaultdict(lambda: bytearray(_UNCHANGED * _SECTION))
        # By section: the times that its time bounds must enclose.
        self._times_ms: defaultdict[int, list[int]] = defaultdict(list)

    def note(self, changed: Iterable[Group], ended_by_ms: int = 0) -> None:
        """Records the current state of these executions. `ended_by_ms` is an optional upper bound on their end times.

        Each dead letter must be passed as a `Segment` of its own, because its index state and its time are read from
        its row.
        """
        new_states, times_ms = self._new_states, self._times_ms
        for one in changed:
            if isinstance(one, Segment):
                index_state, time_bounds = summary(one, ended_by_ms)
                first, end = one.first, one.first + one.count
                while first < end:
                    section, at = divmod(first, _SECTION)
                    size = min(end - first, _SECTION - at)
                    new_states[section][at : at + size] = bytes((index_state,)) * size
                    times_ms[section] += time_bounds
                    first += size
                continue
            status, time_bounds = one.status, one.time_bounds_ms(ended_by_ms)
            for index_state, ids in (
                ((0, one.ids), (status, one.with_extras())) if status == _SUCCEEDED else ((status, one.ids),)
            ):
                for execution in ids:
                    new_states[execution >> SECTION_BITS][execution % _SECTION] = index_state
            for section in {execution >> SECTION_BITS for execution in one.ids}:
                times_ms[section] += time_bounds
        self._writer.defer(self.write)

    def write(self) -> None:
        index_states = {
            section: {
                index_state: int(new_states.translate(digits)[::-1], 2)
                for index_state, digits in _DIGITS.items()
                if index_state in new_states
            }
            for section, new_states in self._new_states.items()
        }
        with self._writer.uncounted():
            write_sections(self._writer, index_states, self._times_ms)
        self._new_states.clear()
        self._times_ms.clear()


def summary(one: Segment, ended_by_ms: int) -> tuple[int, tuple[int, int]]:
    """Returns a segment's index state (0 if it is in no bitmap), and bounds on its executions' `change_ms`."""
    status = one.status
    if not one.extra:
        return 0 if status == _SUCCEEDED else status, one.time_bounds_ms(ended_by_ms)
    if status != _DEAD_LETTER:
        return status, one.time_bounds_ms(ended_by_ms)
    (execution_row,) = one.rows()
    time_ms = change_ms(execution_row)
    return RESOLVED if is_resolved(execution_row) else status, (time_ms, time_ms)
