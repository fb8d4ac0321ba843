"""Estimates from a sample of the executions how much each stage of eviction can remove (model/size_budget.py).

The estimate only limits the leader's Evict commands. `rules/retention/eviction.py` decides about each execution.
"""

import zlib
from itertools import islice

from raftsched.model.size_budget import LARGE_BYTES, STAGES, Stage, StageSize
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.jobs import get_profile
from raftsched.store import keys, rows
from raftsched.store.environment import Table, View
from raftsched.store.executions import families, journals, output_rows, trees
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix, workflow_size
from raftsched.store.sizes import table_bytes

SAMPLES = 2_048
# A slice ends after this many strata, or once it has read this many bytes.
_SLICE_STRATA, _SLICE_BYTES = 64, 4 << 20
# The most rows of one kind that are read for a sample, and what LMDB adds to each.
_MOST_ROWS, _ROW_BYTES = 16, 16
# The small rows of these tables are divided evenly among the jobs, up to a limit for each.
_SHARED_TABLES = (
    "sorted_names",
    "extras",
    "edges",
    "waits",
    "workflows",
    "traces",
    "profiles",
    "profile_ids",
    "interned",
)
_MOST_SHARED_BYTES = 1_024
_PAGE_BYTES = 4_096
_RUNS_NO_MORE = (rows.JOB_FIRED, rows.JOB_CANCELLED)


class HistorySurvey:
    """Divides the ids into *strata* of equal width, and samples one id of each, newest first.

    Ids are not dense, so it skips empty strata. With up to SAMPLES executions in the store, it reads them all.
    """

    def __init__(self, view: View, *, stored: int, newest: int, old_until_ms: int) -> None:
        self._width, self._old_until_ms = 1 + stored // SAMPLES, old_until_ms
        # The highest id of the strata that are left.
        self._until = newest
        self.strata = 0
        shared_bytes = table_bytes(view, *(getattr(view.tables, name) for name in _SHARED_TABLES))
        self._shared_bytes = min(shared_bytes // max(1, stored, job_table.count(view)), _MOST_SHARED_BYTES)
        self.sizes = {one: StageSize() for one in STAGES}

    def advance(self, view: View) -> bool:
        """Samples the next strata. Returns whether `sizes` is complete."""
        executions, read_bytes = ExecutionReader(view), 0
        for _ in range(_SLICE_STRATA):
            if self._until <= 0 or not (newest := executions.newest_until(self._until)):
                return True
            first = newest - newest % self._width
            self._until, self.strata = first - 1, self.strata + 1
            # Each survey picks other ids, so that no large value stays hidden.
            execution = first + zlib.crc32(b"%d %d" % (first, self._old_until_ms)) % self._width
            if (status := executions.status(execution)) not in TERMINAL:
                continue
            (execution_row,) = executions.get_all([execution_key := keys.pack_id(execution)])
            if status == ExecutionState.SUCCEEDED or execution_row[rows.EXECUTION_CAUSE] & rows.HANDED_OVER:
                read_bytes += self._sample(view, executions, execution_key, execution_row)
            else:
                self._sample_unsuccessful(view, execution_key, execution_row)
            if read_bytes >= _SLICE_BYTES:
                break
        return False

    def _sample(self, view: View, executions: ExecutionReader, execution_key: bytes, execution_row: bytes) -> int:
        """Adds a success or a handover to `sizes`, unless it must stay. Returns about how many bytes that has read."""
        row, packed_job = rows.ExecutionRow.unpack(execution_row), execution_row[rows.EXECUTION_JOB]
        if (job_row := job_table.get(view, packed_job)) is None:
            return 0
        children = families.range_of(view, row.job)
        if children and trees.is_open(executions, families.get(view, children.family)):
            return 0
        is_newest = job_row[rows.JOB_LAST_EXECUTION] == execution_key
        if is_newest and (not _is_over(executions, job_row) or _has_reader(view, executions, packed_job)):
            return 0
        read_bytes = len(execution_row) + _notes_bytes(view, execution_key) + (len(job_row) if is_newest else 0)
        result_bytes = executions.result_bytes(execution_key)
        payload_bytes = row.payload_bytes if is_newest or row.flags & rows.OWN_PAYLOAD else 0
        # LMDB rounds a row of more than half a page up to whole pages.
        padding_bytes = -(payload_bytes + _ROW_BYTES) % _PAGE_BYTES if 2 * payload_bytes > _PAGE_BYTES else 0
        output_bytes = output_rows.trimmable_bytes(view, execution_key)
        size_bytes = read_bytes + result_bytes + output_bytes + payload_bytes + padding_bytes + self._shared_bytes
        large_bytes = result_bytes if result_bytes >= LARGE_BYTES else 0
        if is_newest and (payload_bytes >= LARGE_BYTES or (children and large_bytes)):
            large_bytes = size_bytes
        elif output_bytes >= LARGE_BYTES:
            large_bytes += output_bytes
        self._add(view, row, job_row, size_bytes, large_bytes)
        return read_bytes

    def _sample_unsuccessful(self, view: View, execution_key: bytes, execution_row: bytes) -> None:
        """Adds the long output of a dead letter or a cancelled execution. All else of it stays."""
        if (output_bytes := output_rows.trimmable_bytes(view, execution_key)) < LARGE_BYTES:
            return
        job_row = job_table.get(view, execution_row[rows.EXECUTION_JOB])
        if job_row and (job_row[rows.JOB_LAST_EXECUTION] != execution_key or job_row[rows.JOB_STATE] in _RUNS_NO_MORE):
            self._add(view, rows.ExecutionRow.unpack(execution_row), job_row, output_bytes, output_bytes)

    def _add(self, view: View, row: rows.ExecutionRow, job_row: bytes, size_bytes: int, large_bytes: int) -> None:
        profile = get_profile(view, job_row[rows.JOB_PROFILE])
        is_default = not (profile.retention_age_ms or profile.retention_executions)
        is_old = max(row.leased_ms, row.ended_ms) <= self._old_until_ms
        for is_large, part_bytes in ((True, large_bytes), (False, size_bytes - large_bytes)):
            size = self.sizes.get(Stage(is_large, is_default), self.sizes[STAGES[-1]])
            size.old_bytes += part_bytes * self._width * is_old
            size.young_bytes += part_bytes * self._width * (not is_old)
            size.doubtful_bytes = max(size.doubtful_bytes, part_bytes * (self._width - 1))


def _is_over(executions: ExecutionReader, job_row: bytes) -> bool:
    if job_row[rows.JOB_STATE] != rows.JOB_FIRED:
        return job_row[rows.JOB_STATE] in (rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED)
    return (execution_row := executions.get(job_row[rows.JOB_LAST_EXECUTION])) is None or is_finished(execution_row)


def _has_reader(view: View, executions: ExecutionReader, packed_job: bytes) -> bool:
    """Whether one of the job's first downstreams, or the last step of its workflow, has yet to end."""
    edges = islice(with_prefix(view, view.tables.edges, packed_job), _MOST_ROWS)
    others = [key[keys.ID_BYTES :] for key, _ in edges]
    if workflow := int.from_bytes(view.get(view.tables.extras, keys.extra(packed_job, keys.EXTRA_WORKFLOW)) or b""):
        others.append(keys.pack_id(workflow + (workflow_size(view, workflow) or 1) - 1))
    return any((job_row := job_table.get(view, one)) and not _is_over(executions, job_row) for one in others)


def _notes_bytes(view: View, execution_key: bytes) -> int:
    """Returns the size of the execution's attempts, progress and journal, and of the tails of its output."""

    def first_rows_bytes(table: Table, prefix: bytes) -> int:
        found = islice(with_prefix(view, table, prefix), _MOST_ROWS)
        return sum(len(key) + len(value) + _ROW_BYTES for key, value in found)

    tables = view.tables
    size_bytes = sum(first_rows_bytes(one, execution_key) for one in (tables.attempts, tables.progress))
    for key, row_bytes in output_rows.sizes(view, execution_key):
        size_bytes += len(key) + row_bytes - output_rows.excess_bytes(row_bytes) + _ROW_BYTES
    if journal := journals.of_execution(view, keys.unpack_id(execution_key)):
        start_bytes = first_rows_bytes(tables.families, families.key_of(families.JOURNAL, journal.id))
        size_bytes += start_bytes * max(journal.length, _MOST_ROWS) // _MOST_ROWS
    return size_bytes
