"""Derives the runs of a workflow from the occurrences of its steps. A run itself is not stored.

A run consists of the steps' occurrences with the same scheduled time, and has one cell for each step. Each step is a
job, and a root is a step without upstreams. A step's record in a run is its execution, or its entry as skipped or in
the overlap queue. For each run, a dependent step also stores an instance, which counts the upstreams' outcomes so far.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, islice

from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.model.errors import WorkflowNotFound
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.backfills import pending_among
from raftsched.state.queries.executions import ExecutionRecord, execution_record
from raftsched.state.queries.occurrences import (
    OccurrencePosition,
    OccurrenceRecord,
    has_missed_deadline,
    list_occurrences,
)
from raftsched.state.queries.workflows import node_name
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import queued_dependency_work, workflow_size
from raftsched.store.jobs.dependency_rows import Instance, InstanceState, Wait, WorkKind
from raftsched.store.records import tombstones
from raftsched.v1 import execution_pb2
from raftsched.v1 import workflow_pb2 as states

_OF_EXECUTION: dict[int, states.RunState] = {
    ExecutionState.PENDING: states.RUN_STATE_PENDING,
    ExecutionState.LEASED: states.RUN_STATE_RUNNING,
    ExecutionState.RUNNING: states.RUN_STATE_RUNNING,
    ExecutionState.FAILED: states.RUN_STATE_RETRYING,
    ExecutionState.SNOOZED: states.RUN_STATE_RETRYING,
    ExecutionState.SUCCEEDED: states.RUN_STATE_SUCCEEDED,
    ExecutionState.DEAD_LETTER: states.RUN_STATE_FAILED,
    ExecutionState.CANCELLED: states.RUN_STATE_CANCELLED,
}
_OF_UNFIRED_JOB = {
    rows.JOB_CANCELLED: states.RUN_STATE_CANCELLED,
    rows.JOB_PAUSED: states.RUN_STATE_PAUSED,
    rows.JOB_BLOCKED_PAUSED: states.RUN_STATE_PAUSED,
    rows.JOB_UPSTREAM_FAILED: states.RUN_STATE_UPSTREAM_FAILED,
    rows.JOB_COMPLETED: states.RUN_STATE_NO_RECORD,
}
_BUSY = frozenset({states.RUN_STATE_PENDING, states.RUN_STATE_RUNNING, states.RUN_STATE_RETRYING})
UNFINISHED = _BUSY | {states.RUN_STATE_WAITING, states.RUN_STATE_PAUSED}
# Maps a step's state to the state of a finished run. The first entry that any step has applies; with none, the run has
# succeeded.
_ENDS = {
    states.RUN_STATE_FAILED: states.RUN_STATE_FAILED,
    states.RUN_STATE_CANCELLED: states.RUN_STATE_CANCELLED,
    states.RUN_STATE_SKIPPED: states.RUN_STATE_SKIPPED,
    states.RUN_STATE_UPSTREAM_FAILED: states.RUN_STATE_SKIPPED,
    states.RUN_STATE_NO_RECORD: states.RUN_STATE_NO_RECORD,
}
_MAX_WORK_ITEMS_READ = 1_000


@dataclass(frozen=True, slots=True)
class GraphNode:
    """One step of a workflow. `row` is None if its job has been removed. `upstreams` has positions in the workflow."""

    name: str
    job: int
    row: rows.JobRow | None
    wait: Wait | None
    upstreams: Sequence[int]


@dataclass(frozen=True, slots=True)
class Cell:
    """The state of one step in one run."""

    state: states.RunState
    execution: ExecutionRecord | None = None
    skip_reason: int = 0
    # Whether the step has succeeded although its record is gone: it has a tombstone, or a downstream required that.
    has_succeeded: bool = False

    @classmethod
    def of(cls, execution: ExecutionRecord) -> "Cell":
        """A step that waits for children or a signal is still running, although its execution is SNOOZED.

        A step that its overlap policy defers is SNOOZED too, and counts as pending.
        """
        if execution.row.status == ExecutionState.SNOOZED and not execution.row.token:
            return cls(states.RUN_STATE_PENDING, execution)
        is_waiting = execution.waiting and execution.row.status == ExecutionState.SNOOZED
        return cls(states.RUN_STATE_RUNNING if is_waiting else _OF_EXECUTION[execution.row.status], execution)


@dataclass(frozen=True, slots=True)
class Run:
    """One run of a workflow, with a cell for each step in the workflow's order."""

    scheduled_for_ms: int
    cells: Sequence[Cell]

    @property
    def state(self) -> states.RunState:
        found = {cell.state for cell in self.cells if not cell.has_succeeded}
        if states.RUN_STATE_PAUSED in found and not found & _BUSY:
            return states.RUN_STATE_PAUSED
        if found & UNFINISHED:
            return states.RUN_STATE_RUNNING if any(cell.execution for cell in self.cells) else states.RUN_STATE_WAITING
        return next((end for state, end in _ENDS.items() if state in found), states.RUN_STATE_SUCCEEDED)


class Graph:
    """The steps of a workflow, as read from one view. Raises WorkflowNotFound if none of its jobs exists."""

    def __init__(self, view: View, workflow: int) -> None:
        self.view, self.id = view, workflow
        self.nodes = [self._node(position) for position in range(workflow_size(view, workflow) or 0)]
        # The rows of the jobs that still exist, and of the roots among them, by id.
        self.jobs = {node.job: node.row for node in self.nodes if node.row}
        self.roots = {node.job: node.row for node in self.nodes if node.row and not node.wait}
        if not self.jobs:
            raise WorkflowNotFound(workflow_id=str(workflow))
        self.recurs = any(node.wait.recurring if node.wait else node.row and node.row.schedule for node in self.nodes)
        self._downstreams: dict[int, list[int]] = defaultdict(list)
        for position, node in enumerate(self.nodes):
            for upstream in node.upstreams:
                self._downstreams[upstream].append(position)

    @property
    def is_paused(self) -> bool:
        """Whether the workflow is paused: it has live roots, and all of them are paused.

        A step is live if its job is paused, or waits for a due time or for upstreams. If no root is live, the same test
        is applied to the other steps.
        """
        live = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED, *rows.PAUSED_STATES)
        for jobs in (self.roots, self.jobs):
            if found := {row.state for row in jobs.values()}.intersection(live):
                return found.issubset(rows.PAUSED_STATES)
        return False

    def runs(self, before_ms: int, limit: int) -> list[Run]:
        """Returns up to `limit` runs with scheduled times before `before_ms`, newest first.

        The only run of a one-off workflow is returned only if one of its steps has an execution.
        """
        if not self.recurs:
            run = self.coming_run()
            return [run] if run.scheduled_for_ms < before_ms and any(cell.execution for cell in run.cells) else []
        records = {job: self._newest(job, 0, before_ms, limit) for job in self.roots}
        times_ms = _newest_times_ms(records.values(), limit)
        # The other steps are searched too. Retention may have removed the roots' records of a run in which a later step
        # is still running, or has failed.
        start_ms = times_ms[-1] if len(times_ms) == limit else 0
        records |= {job: self._newest(job, start_ms, before_ms, limit) for job in self.jobs if job not in records}
        if not (times_ms := _newest_times_ms(records.values(), limit)):
            return []
        columns = [
            self._with_backfill(node, _by_time(records.get(node.job, ()), times_ms), times_ms) for node in self.nodes
        ]
        queued = _QueuedOutcomes(self.view)
        return [self._run(time_ms, [column.get(time_ms) for column in columns], queued) for time_ms in times_ms]

    def coming_run(self) -> Run:
        """Returns the only run of a one-off workflow, or the next run of a recurring one."""
        time_ms = min(row.scheduled_for_ms or row.created_ms for row in (self.roots or self.jobs).values())
        if not self.recurs:
            return Run(
                time_ms, self._with_unneeded(self._infer_successes([self._only_cell(node) for node in self.nodes]))
            )
        cells = [_unfired(node) for node in self.nodes]
        if not any(row.state in rows.TICKING_STATES for row in self.roots.values()):
            cells = [Cell(states.RUN_STATE_NO_RECORD) if cell.state in UNFINISHED else cell for cell in cells]
        return Run(time_ms, self._with_unneeded(cells))

    def _node(self, position: int) -> GraphNode:
        view, job = self.view, self.id + position
        job_row, header = job_table.get(view, keys.pack_id(job)), view.get(view.tables.waits, keys.pack_id(job))
        wait = Wait.unpack(header) if header else None
        upstreams = [upstream - self.id for upstream in id_columns.unpack_ids(wait.upstreams)] if wait else []
        row = rows.JobRow.unpack(job_row) if job_row else None
        return GraphNode(node_name(view, self.id, position), job, row, wait, upstreams)

    def _newest(self, job: int, start_ms: int, before_ms: int, limit: int) -> list[OccurrenceRecord]:
        """Returns the occurrences of a job's newest `limit` scheduled times in the range."""
        by_time = groupby(
            self._records(job, start_ms, before_ms, limit + 1), key=lambda record: record.scheduled_for_ms
        )
        return [record for _, records in islice(by_time, limit) for record in records]

    def _with_backfill(self, node: GraphNode, cells: dict[int, Cell], times_ms: Sequence[int]) -> dict[int, Cell]:
        """Adds WAITING or PAUSED cells for the times that a root's backfill has yet to run."""
        if (row := self.roots.get(node.job)) is None or row.state == rows.JOB_CANCELLED:
            return cells
        unrun = [time_ms for time_ms in times_ms if time_ms not in cells or not cells[time_ms].execution]
        pending = Cell(states.RUN_STATE_PAUSED if row.state == rows.JOB_PAUSED else states.RUN_STATE_WAITING)
        return cells | dict.fromkeys(pending_among(self.view, node.job, unrun) if unrun else (), pending)

    def _records(self, job: int, start_ms: int, before_ms: int, page_size: int) -> Iterator[OccurrenceRecord]:
        # The executions of a root (a step without upstreams) are found by following their links back from the newest.
        # Those of a dependent job are all in an index by scheduled time, so it gets `chain` 0, which follows no links.
        chain = self.roots[job].last_execution if job in self.roots else 0
        position: OccurrencePosition | None = OccurrencePosition(before_ms, chain)
        while position is not None:
            page = list_occurrences(self.view, job, start_ms=start_ms, position=position, limit=page_size)
            yield from page.items
            position = page.next

    def _only_cell(self, node: GraphNode) -> Cell:
        if node.row is not None:
            execution_row = ExecutionReader(self.view).get(keys.pack_id(node.row.last_execution))
            if execution_row is not None:
                execution = execution_record(self.view, node.row.last_execution, execution_row, {})
                if has_missed_deadline(self.view, execution.row):
                    return Cell(states.RUN_STATE_SKIPPED, execution, execution_pb2.SKIP_REASON_START_DEADLINE)
                return Cell.of(execution)
            if node.row.state == rows.JOB_BLOCKED_PAUSED and self._instance(node, 0).state == InstanceState.UNMET:
                return Cell(states.RUN_STATE_UPSTREAM_FAILED)
        elif tombstones.find(self.view, tombstones.JOB, node.job):
            return Cell(states.RUN_STATE_NO_RECORD, has_succeeded=True)
        return _unfired(node)

    def _run(self, time_ms: int, cells: list[Cell | None], queued: "_QueuedOutcomes") -> Run:
        """Builds a run, filling in the steps without a record.

        Such a step is waiting if it is about to start, or if a step upstream of it is unfinished or has an outcome that
        has not propagated yet. Otherwise it will not start in this run.
        """
        reaching = []
        for position, node in enumerate(self.nodes):
            if cells[position] is None and self._may_start(node, time_ms):
                cells[position] = _unfired(node)
            cell = cells[position]
            if queued.may_contain(node.job, time_ms) or (cell is not None and cell.state in UNFINISHED):
                reaching.append(position)
        while reaching:
            for position in self._downstreams[reaching.pop()]:
                if cells[position] is None:
                    cells[position] = _unfired(self.nodes[position])
                    reaching.append(position)
        filled = [cell or self._unreached(node, time_ms) for node, cell in zip(self.nodes, cells, strict=True)]
        return Run(time_ms, self._with_unneeded(self._infer_successes(filled)))

    def _may_start(self, node: GraphNode, time_ms: int) -> bool:
        """Whether a step without a record is about to get one, without waiting for a further upstream.

        That is true of a root that has yet to fire this tick, and of a dependent step whose rule is already met or can
        no longer be met.
        """
        if node.row is None:
            return False
        if node.wait is None:
            return node.row.state in rows.TICKING_STATES and node.row.scheduled_for_ms <= time_ms
        own = self._instance(node, time_ms)
        if not own.ended or not own.is_unstarted:
            return False
        rule = Rule(node.wait.rule)
        verdict = evaluate_rule(rule, node.wait.total, succeeded=own.succeeded, failed=own.failed, skipped=own.skipped)
        return verdict is not Verdict.NOT_YET

    def _unreached(self, node: GraphNode, time_ms: int) -> Cell:
        """Returns the cell of a step that has no record and will not start."""
        if node.row is None:
            return Cell(states.RUN_STATE_NO_RECORD)
        own = self._instance(node, time_ms)
        has_waited = own.ended and own.state == InstanceState.OPEN
        if node.row.state == rows.JOB_CANCELLED and (has_waited or node.row.cancelled_ms <= time_ms):
            return Cell(states.RUN_STATE_CANCELLED)
        if has_waited or own.state == InstanceState.UNMET:
            return Cell(states.RUN_STATE_UPSTREAM_FAILED)
        return Cell(states.RUN_STATE_NO_RECORD)

    def _instance(self, node: GraphNode, time_ms: int) -> Instance:
        value = self.view.get(self.view.tables.waits, id_columns.pack_ids((node.job, time_ms)))
        return Instance.unpack(value) if value is not None else Instance()

    def _with_unneeded(self, cells: list[Cell]) -> list[Cell]:
        """Gives the state NOT_NEEDED to each error step that had no failure to handle, even if its record is gone."""
        for position, node in enumerate(self.nodes):
            if node.wait is None or node.wait.rule != Rule.ANY_FAILED:
                continue
            cell, upstreams = cells[position], [cells[upstream] for upstream in node.upstreams]
            have_succeeded = all(one.has_succeeded or one.state == states.RUN_STATE_SUCCEEDED for one in upstreams)
            if (
                cell.state == states.RUN_STATE_UPSTREAM_FAILED
                or cell.skip_reason == execution_pb2.SKIP_REASON_NOT_NEEDED
                or (cell.state == states.RUN_STATE_NO_RECORD and have_succeeded)
            ):
                cells[position] = Cell(states.RUN_STATE_NOT_NEEDED)
        return cells

    def _infer_successes(self, cells: list[Cell]) -> list[Cell]:
        """Sets `has_succeeded` on each step without a record whose success a started downstream required."""
        started = [position for position, cell in enumerate(cells) if cell.execution or cell.has_succeeded]
        while started:
            node = self.nodes[started.pop()]
            for upstream in node.upstreams if node.wait and node.wait.rule == Rule.ALL_SUCCESS else ():
                if cells[upstream] == Cell(states.RUN_STATE_NO_RECORD):
                    cells[upstream] = Cell(states.RUN_STATE_NO_RECORD, has_succeeded=True)
                    started.append(upstream)
        return cells


class _QueuedOutcomes:
    """The outcomes and skips that have yet to reach their downstreams, and may start one.

    They wait in the dependency work queue, a stored queue of which each log entry processes a bounded part.
    """

    def __init__(self, view: View) -> None:
        work = list(islice(queued_dependency_work(view), _MAX_WORK_ITEMS_READ))
        self._is_cut_off = len(work) == _MAX_WORK_ITEMS_READ
        self._ends = {(one.job, one.instance) for one in work if one.kind in (WorkKind.NOTIFY, WorkKind.LEFT_QUEUE)}
        self._jobs = {one.job for one in work if one.kind in (WorkKind.GONE, WorkKind.EXCLUDED)}

    def may_contain(self, job: int, time_ms: int) -> bool:
        """Whether an outcome of this job for this run may still be queued.

        Also true if the queue was too long to read, because a run must not appear to finish early.
        """
        return self._is_cut_off or job in self._jobs or (job, time_ms) in self._ends


def _unfired(node: GraphNode) -> Cell:
    if node.row is None:
        return Cell(states.RUN_STATE_NO_RECORD)
    return Cell(_OF_UNFIRED_JOB.get(node.row.state, states.RUN_STATE_WAITING))


def _newest_times_ms(records: Iterable[Sequence[OccurrenceRecord]], limit: int) -> list[int]:
    return sorted({one.scheduled_for_ms for of_job in records for one in of_job}, reverse=True)[:limit]


def _by_time(records: Sequence[OccurrenceRecord], times_ms: Sequence[int]) -> dict[int, Cell]:
    """A step's cells. A skipped range gives one to each time that it covers."""
    cells = {record.scheduled_for_ms: _cell(record) for record in records}
    for record in records:
        for time_ms in times_ms if record.count > 1 else ():
            if record.scheduled_for_ms < time_ms <= record.last_ms:
                cells.setdefault(time_ms, _cell(record))
    return cells


def _cell(record: OccurrenceRecord) -> Cell:
    if record.execution is not None:
        return Cell.of(record.execution)
    if record.queued:
        return Cell(states.RUN_STATE_WAITING)
    is_unmet = record.skipped == execution_pb2.SKIP_REASON_UPSTREAM
    return Cell(states.RUN_STATE_UPSTREAM_FAILED if is_unmet else states.RUN_STATE_SKIPPED, skip_reason=record.skipped)
