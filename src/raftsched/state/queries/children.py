"""Reads a job's parent, an execution's children, and what an execution waits for.

A *family* is the stored record of one parent execution; see state/rules/children/. Each list of children that the
parent has started is a *spawn*. Spawns are numbered from 1, and a child's *position* is its index in its spawn.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from raftsched.model.errors import ExecutionNotFound, InvalidField
from raftsched.model.failure_groups import error_line
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.end_times import end_ms_of
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.journal import summary_of
from raftsched.state.queries.search.executions import dead_letters_by_job
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import families, shared_attempts, signal_rows, trees
from raftsched.store.executions.families import Counts, Spawn, Wait
from raftsched.store.executions.replays import latest_replay
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.records.trace_rows import OF_EXECUTION, OF_JOB
from raftsched.v1 import child_pb2, execution_pb2, job_pb2

# A page ends after it has examined this many children, or has reached this size.
_MOST_EXAMINED = 5_000
_PAGE_BYTES = 1024 * 1024
# A sample examines up to this many children or dead letters in each place where it searches.
_SAMPLED = 1_000
_STATE_OF_ENDED: dict[int, job_pb2.JobState] = {
    ExecutionState.SUCCEEDED: job_pb2.JOB_STATE_SUCCEEDED,
    ExecutionState.DEAD_LETTER: job_pb2.JOB_STATE_DEAD_LETTER,
    ExecutionState.CANCELLED: job_pb2.JOB_STATE_CANCELLED,
}
_STATE_OF_UNFIRED = {rows.JOB_WAITING: job_pb2.JOB_STATE_SCHEDULED, rows.JOB_PAUSED: job_pb2.JOB_STATE_PAUSED}
_FAILED = (job_pb2.JOB_STATE_DEAD_LETTER, job_pb2.JOB_STATE_CANCELLED)

# A child's spawn and position, its job's id and row, and its newest execution's row.
_ChildRows = tuple[Spawn, int, int, bytes | None, bytes | None]


class ChildPage(NamedTuple):
    children: list[child_pb2.Child]
    # The `start` of the next page; None on the last.
    next_start: tuple[int, int] | None
    counts: Counts


def trace_to_inherit(view: View, execution: int, row: rows.ExecutionRow) -> str:
    """Returns the trace context that the execution's children inherit, or "".

    It comes from the call that triggered the execution, or else from the call that created its one-off job. The call
    that created a recurring job is not used, because its trace would grow forever.
    """
    packed_job = keys.pack_id(row.job)
    trace = view.get(view.tables.traces, OF_EXECUTION + keys.pack_id(execution))
    if trace is None and (job_row := job_table.get(view, packed_job)) and not is_recurring(view, packed_job, job_row):
        trace = view.get(view.tables.traces, OF_JOB + packed_job)
    return trace.decode() if trace else ""


def counts_of(view: View, execution: int) -> Counts | None:
    """Counts the execution's children; None if it has spawned nothing."""
    family = families.of_execution(view, execution)
    return Counts.of(families.spawns(view, family.id)) if family and family.spawns else None


def awaited_spawns(view: View, execution: int, wait: Wait) -> list[Spawn]:
    family = families.of_execution(view, execution)
    return families.spawns(view, family.id, wait.after_spawn, wait.through_spawn) if family else []


def is_being_cancelled(view: View, execution: int, spawn: int) -> bool:
    """Whether the execution has cancelled this spawn, and some of the spawn's children have yet to end."""
    family = families.of_execution(view, execution)
    if family is None or not 1 <= spawn <= family.spawns:
        return False
    found = families.get_spawn(view, family.id, spawn)
    return bool(found.cancelled and found.unfinished)


def find_signal(view: View, job: int, execution: int, name: str) -> tuple[int, bytes] | None:
    """Returns the job's id and the stored signal: its encoding's byte, then its value. Give a job or an execution."""
    family = None
    if execution:
        execution, execution_row = latest_replay(ExecutionReader(view), execution)
        if execution_row is None:
            return None
        job, family = rows.number_at(execution_row, rows.EXECUTION_JOB), families.of_execution(view, execution)
    seen = signal_rows.find(view, job, family, name)
    return (job, signal_rows.value_at(view, seen.key)) if seen else None


def list_children(
    view: View,
    execution: int,
    *,
    spawn: int = 0,
    failed_only: bool = False,
    sample: bool = False,
    with_results: bool = False,
    start: tuple[int, int] = (0, 0),
    limit: int,
) -> ChildPage:
    """Returns a page of children that begins at `start`, a pair of a spawn's number and a position in that spawn.

    A `spawn` of 0 selects all spawns. A `sample` has no next page. Raises ExecutionNotFound or InvalidField.
    """
    executions = ExecutionReader(view)
    if executions.get(keys.pack_id(execution)) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    family = families.of_execution(view, execution)
    if spawn > (family.spawns if family else 0):
        raise InvalidField("is not the number of one of this execution's spawns", field="spawn")
    spawns = families.spawns(view, family.id, max(0, spawn - 1), spawn) if family else []
    page, size_bytes = ChildPage([], None, Counts.of(spawns)), 0
    wanted = [one for one in spawns if one.number >= start[0] and (one.failed or not failed_only)]
    found = _sample(view, spawns[0], limit) if sample else _each_child(view, wanted, start)
    for examined, (one, position, job, job_row, execution_row) in enumerate(found):
        if len(page.children) == limit or size_bytes >= _PAGE_BYTES or examined == _MOST_EXAMINED:
            return page if sample else page._replace(next_start=(one.number, position))
        # Once the parent no longer needs them, children may be removed before it.
        if job_row is None:
            continue
        state = _state_of(job_row, execution_row)
        if failed_only and state not in _FAILED:
            continue
        child = child_pb2.Child(key=one.key, position=position, job_id=job, state=state)
        _describe(view, child, job_row, execution_row)
        if sample and execution_row:
            _add_timeline(view, child, rows.ExecutionRow.unpack(execution_row))
        if with_results and state == job_pb2.JOB_STATE_SUCCEEDED:
            # A result of megabytes begins a page of its own.
            if page.children and executions.result_bytes(job_row[rows.JOB_LAST_EXECUTION]) > _PAGE_BYTES:
                return page if sample else page._replace(next_start=(one.number, position))
            stored = executions.result(job_row[rows.JOB_LAST_EXECUTION])
            child.result, child.encoding = stored[1:], int.from_bytes(stored[:1])  # type: ignore[assignment]
        page.children.append(child)
        size_bytes += child.ByteSize()
    return page


def some_unfinished(view: View, spawns: list[Spawn], most: int) -> list[int]:
    """Returns the job ids of up to `most` unfinished children. The search is bounded, and may find none."""
    open_spawns = [one for one in spawns if one.unfinished]
    if not open_spawns:
        return []
    # Children tend to end in order, so if n have ended, the first unfinished one is probably near position n. The
    # search starts somewhat before that.
    first = open_spawns[0]
    start = first.number, max(0, first.succeeded + first.failed - _MOST_EXAMINED // 2)
    unfinished = (
        job
        for _, _, job, job_row, execution_row in islice(_each_child(view, open_spawns, start), _MOST_EXAMINED)
        if job_row and _state_of(job_row, execution_row) not in _STATE_OF_ENDED.values()
    )
    return list(islice(unfinished, most))


def _sample(view: View, spawn: Spawn, limit: int) -> list[_ChildRows]:
    """Returns up to `limit` children in the order of spawning. Failed and unfinished ones take the places in turns."""
    failed: dict[int, _ChildRows] = {}
    unfinished: dict[int, _ChildRows] = {}
    succeeded: dict[int, _ChildRows] = {}

    def examine(children: Iterable[_ChildRows]) -> None:
        for child in islice(children, _SAMPLED):
            *_, job, job_row, execution_row = child
            if job_row:
                state = _state_of(job_row, execution_row)
                group = (
                    failed if state in _FAILED else succeeded if state == job_pb2.JOB_STATE_SUCCEEDED else unfinished
                )
                group[job] = child

    examine(_each_child(view, [spawn], (0, 0)))
    if len(unfinished) < min(limit, spawn.unfinished):
        # As in `some_unfinished`, the number of ended children is the best guess for a position.
        examine(_each_child(view, [spawn], (spawn.number, max(0, spawn.succeeded + spawn.failed - _SAMPLED // 2))))
    if len(failed) < min(limit, spawn.failed):
        examine(islice(_recent_dead_letters(view, spawn), limit))
    in_turns = filter(None, chain(*zip_longest(failed.values(), unfinished.values())))
    return sorted(islice(chain(in_turns, succeeded.values()), limit))


def _recent_dead_letters(view: View, spawn: Spawn) -> Iterator[_ChildRows]:
    """Yields the spawn's children that are among the newest dead letters of their namespace."""
    if (parent_row := job_table.get(view, keys.pack_id(families.get(view, spawn.family).job))) is None:
        return
    for job in dead_letters_by_job(view, get_profile(view, parent_row[rows.JOB_PROFILE]).namespace, _SAMPLED):
        if (found := families.range_of(view, job)) and (found.family, found.spawn) == (spawn.family, spawn.number):
            job_row = job_table.get(view, keys.pack_id(job))
            execution_row = job_row and ExecutionReader(view).get(job_row[rows.JOB_LAST_EXECUTION])
            yield spawn, found.position + job - found.first, job, job_row, execution_row


def _each_child(view: View, spawns: list[Spawn], start: tuple[int, int]) -> Iterator[_ChildRows]:
    """Yields each child that has been created, from `start` on."""
    for spawn in spawns:
        first = start[1] if spawn.number == start[0] else 0
        for found in families.ranges(view, spawn.family, spawn.number, first):
            if found.spawn != spawn.number:
                break
            jobs = found.jobs[max(0, first - found.position) :]
            job_rows = job_table.get_each(view, list(map(keys.pack_id, jobs)))
            newest = dict(ExecutionReader(view).get_many(row[rows.JOB_LAST_EXECUTION] for row in job_rows if row))
            for job, row in zip(jobs, job_rows, strict=True):
                position = found.position + job - found.first
                yield spawn, position, job, row, row and newest.get(row[rows.JOB_LAST_EXECUTION])


def _state_of(job_row: bytes, execution_row: bytes | None) -> job_pb2.JobState:
    """Returns a child's state as its parent sees it.

    Once the child has an execution, only that counts. A child that is cancelled while it runs is therefore ACTIVE until
    the execution ends, and may still become SUCCEEDED.
    """
    if execution_row is not None:
        return _STATE_OF_ENDED.get(execution_row[rows.EXECUTION_STATUS], job_pb2.JOB_STATE_ACTIVE)
    return _STATE_OF_UNFIRED.get(job_row[rows.JOB_STATE], job_pb2.JOB_STATE_CANCELLED)


def _add_timeline(view: View, child: child_pb2.Child, row: rows.ExecutionRow) -> None:
    child.fire_time.FromMilliseconds(row.fired_ms)
    if row.status in _STATE_OF_ENDED and (end_ms := end_ms_of(view, child.execution_id, row)):
        child.end_time.FromMilliseconds(end_ms)
    if journal := summary_of(view, child.execution_id):
        child.journal.CopyFrom(journal)


def _describe(view: View, child: child_pb2.Child, job_row: bytes, execution_row: bytes | None) -> None:
    child.handler = get_profile(view, job_row[rows.JOB_PROFILE]).handler
    child.execution_id = keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION])
    if counts := counts_of(view, child.execution_id):
        child.children.CopyFrom(job_pb2.ChildCounts(**counts._asdict()))
    if child.state == job_pb2.JOB_STATE_CANCELLED:
        skip = view.get(view.tables.skipped, keys.pack_id(child.job_id) + job_row[rows.JOB_SCHEDULED_FOR])
        is_late = skip and rows.SkippedRow.unpack(skip).reason == execution_pb2.SKIP_REASON_START_DEADLINE
        child.error = "missed its start deadline" if is_late else "cancelled"
    elif execution_row and child.state == job_pb2.JOB_STATE_DEAD_LETTER:
        child.error = rows.ExecutionRow.unpack(execution_row).error
        child.handled = trees.journal_that_handled(view, child.job_id) is not None
        child.error_class = next(
            (one.error_class for one in shared_attempts.newest_first(view, child.execution_id)), ""
        )
    if child.error:
        child.error_line = error_line(child.error)
