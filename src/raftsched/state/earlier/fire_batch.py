"""Collects the writes of one Fire command at levels 1 to 3, and assigns ids to its new executions.

This is the fast path of firing, for jobs whose policies need no decision. `fire.py` fills a Batch, and then
writes each table once.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from operator import itemgetter
from typing import NamedTuple, TypeVar

from raftsched.state.context import ApplyContext, grouped
from raftsched.state.earlier import fire_order
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.occurrences import start_deadline
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier.columns import segment
from raftsched.store.earlier.groups import Group, RowGroup
from raftsched.store.earlier.id_runs import column_of
from raftsched.store.id_columns import picked

L = TypeVar("L", bound=Hashable)
# Builds a group of new executions from the first id, the column of job ids, each execution's head (the leading fields
# of its row, copied from the job) and their common state.
GroupFactory = Callable[[int, bytes, Sequence[bytes], bytes], Group]
_FIRED = bytes((rows.JOB_FIRED,))
# These aliases save an attribute lookup per row in the loops below.
_LAST = rows.JOB_LAST_EXECUTION
_AFTER_LAST = rows.JOB_AFTER_LAST_EXECUTION
_AFTER_TICK = rows.JOB_AFTER_SCHEDULED_FOR
_EXECUTION_HEAD = rows.JOB_EXECUTION_HEAD

# The cause that an execution's row stores for a scheduled occurrence.
_OF_SCHEDULE = 0


@dataclass(slots=True)
class DueJobs:
    """Due jobs, as parallel columns.

    `places` has the (shard, due time) prefix of each job's due key. `lanes` has the subqueue that its execution enters.
    """

    places: Sequence[bytes]
    keys: Sequence[bytes]
    rows: Sequence[bytes]
    lanes: Sequence[bytes]

    def __len__(self) -> int:
        return len(self.keys)

    def by(self, labels: Sequence[L]) -> Iterable[tuple[L, "DueJobs"]]:
        """Groups the jobs by `labels`, which has any hashable value for each job, in order of first appearance.

        A list with a single value applies to all jobs.
        """
        if labels.count(labels[0]) == len(labels):
            return ((labels[0], self),)
        numbers = range(len(labels))
        return [(label, self.some(chosen)) for label, chosen in grouped(labels, numbers)]

    def some(self, numbers: Sequence[int]) -> "DueJobs":
        """Returns the jobs at these zero-based positions. Copies nothing if all jobs are selected in order."""
        if numbers == range(len(self)):
            return self
        if len(numbers) > 1:
            return DueJobs(*map(itemgetter(*numbers), (self.places, self.keys, self.rows, self.lanes)))
        if not numbers:
            return DueJobs((), (), (), ())
        (at,) = numbers
        return DueJobs((self.places[at],), (self.keys[at],), (self.rows[at],), (self.lanes[at],))


class _Part(NamedTuple):
    """Jobs that each get one execution, and the same new job state.

    `heads` are the leading fields of the executions' rows.
    """

    jobs: DueJobs
    heads: Sequence[bytes]
    state: bytes
    # The packed next tick of each job; empty for one-offs.
    ticks: bytes


@dataclass(slots=True)
class Batch:
    """The writes of one Fire command, collected so that each table is written once."""

    # The id that the next new execution gets.
    next_execution: int
    # The packed fields that all new executions have in common, such as their fire time and their status.
    new_state: bytes
    executions: list[Group] = field(default_factory=list)
    packed_jobs: list[bytes] = field(default_factory=list)
    job_values: list[bytes] = field(default_factory=list)
    # The recurring jobs that return to the due index, and their new due times.
    due_jobs: list[int] = field(default_factory=list)
    due_ms: list[int] = field(default_factory=list)
    awaiting_ticks_keys: list[bytes] = field(default_factory=list)
    # The lane of each new execution.
    lanes: list[bytes] = field(default_factory=list)
    # The jobs to pass to fire_singly.py after the batch is written, as (due key prefix, packed job id, job row).
    singly: list[tuple[bytes, bytes, bytes]] = field(default_factory=list)
    # The jobs whose new executions need a start deadline, or an entry in the table of unfinished executions:
    # packed job id ->
    # (profile, scheduled time).
    needs_tracking: dict[bytes, tuple[Profile, int]] = field(default_factory=dict)
    _parts: list[_Part] = field(default_factory=list)

    def add(self, jobs: DueJobs, heads: Sequence[bytes], state: bytes, ticks: bytes) -> None:
        """Adds one execution for each job. The executions get their ids in `finish`."""
        self._parts.append(_Part(jobs, heads, state, ticks))

    def add_one_offs(self, jobs: DueJobs) -> None:
        if jobs:
            self.add(jobs, [job_row[_EXECUTION_HEAD] for job_row in jobs.rows], _FIRED, b"")

    def add_singly(self, jobs: DueJobs) -> None:
        self.singly += zip(jobs.places, jobs.keys, jobs.rows, strict=True)

    def never_run(self, found: DueJobs, one_offs: Sequence[int]) -> Sequence[int]:
        """Returns the positions of the one-offs that have no execution yet.

        The other one-offs were triggered before their time. They are set aside to fire singly, because their two
        executions may overlap.
        """
        has_run = [at for at in one_offs if found.rows[at][_LAST] != keys.NO_EXECUTION]
        if not has_run:
            return one_offs
        self.add_singly(found.some(has_run))
        return [at for at in one_offs if found.rows[at][_LAST] == keys.NO_EXECUTION]

    def finish(self, context: ApplyContext) -> None:
        """Assigns ids to all added executions.

        Those that will be leased together get consecutive ids (fire_order.py).
        """
        if not self._parts:
            return
        lanes = _joined([part.jobs.lanes for part in self._parts])
        if fire_order.is_predictable(set(lanes)):
            self._number(lanes, fire_order.as_leased(context, lanes))
        else:
            self._number(lanes, fire_order.by_priority(lanes), RowGroup.new)

    def _number(self, lanes: Sequence[bytes], order: Sequence[int], form: GroupFactory = segment) -> None:
        """Assigns the next ids to the added jobs. `order` lists the jobs' positions in the order of their new ids."""
        parts, self._parts = self._parts, []
        first, count = self.next_execution, len(lanes)
        packed_jobs, heads = _joined([part.jobs.keys for part in parts]), _joined([part.heads for part in parts])
        # Job rows are written in the order in which they were added, not in that of the new ids. Their keys are then
        # mostly consecutive, which saves B-tree searches.
        self.packed_jobs += packed_jobs
        if order == range(count):
            executions = column_of(first, count)
        else:
            ids = [0] * count
            for execution, at in enumerate(order, first):
                ids[at] = execution
            executions = id_columns.pack_ids(ids)
            packed_jobs, heads, lanes = picked(packed_jobs, order), picked(heads, order), picked(lanes, order)
        self.executions.append(form(first, b"".join(packed_jobs), heads, self.new_state))
        self.lanes += lanes
        self.next_execution += count
        start = 0
        for jobs, _, state, ticks in parts:
            end = start + len(jobs.rows) * keys.ID_BYTES
            self.job_values += _stamped(jobs.rows, state, executions[start:end], ticks)
            start = end


def _joined(parts: Sequence[Sequence[L]]) -> Sequence[L]:
    return parts[0] if len(parts) == 1 else list(chain.from_iterable(parts))


def _stamped(job_rows: Sequence[bytes], state: bytes, executions: bytes, ticks: bytes) -> list[bytes]:
    """Returns the job rows with the new state, the new last execution and, if `ticks` is not empty, the next tick."""
    width, count = rows.JOB.size, len(job_rows)
    stamps, size = (
        (id_columns.interleave(executions, ticks), 2 * keys.ID_BYTES) if ticks else (executions, keys.ID_BYTES)
    )
    if count == 1 or len(job_rows[0]) != width or len(joined := bytearray(b"".join(job_rows))) != width * count:
        # The slow way, for a single job or for rows of varying length (jobs with names or labels).
        after, each = _AFTER_TICK if ticks else _AFTER_LAST, id_columns.split(stamps, size)
        return [state + stamp + job_row[after] for stamp, job_row in zip(each, job_rows, strict=True)]
    joined[::width] = state * count
    for at in range(size):
        joined[_LAST.start + at :: width] = stamps[at::size]
    return id_columns.split(joined, width)


def select_batchable(context: ApplyContext, jobs: DueJobs, batch: Batch) -> DueJobs:
    """Returns the jobs that the batch may fire, and sets the other jobs aside to fire singly.

    The batch path applies no policy. From level 3 on, a job with a start deadline or an overlap limit can still take it
    if its start deadline has not passed, it has no unfinished or queued occurrence, no `max_runs`, and no predecessor
    whose executions count against its overlap policy. Otherwise fire_singly.py fires it.
    """
    free, singly = [], []
    profiles = context.catalog.profiles([job_row[rows.JOB_PROFILE] for job_row in jobs.rows])
    for at, (packed_job, job_row, profile) in enumerate(zip(jobs.keys, jobs.rows, profiles, strict=True)):
        tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
        has_expired = start_deadline.has_passed(context, profile, tick_ms, _OF_SCHEDULE)
        if has_expired or fire_singly.needs_decision(context, profile, packed_job):
            singly.append(at)
        else:
            free.append(at)
            batch.needs_tracking[packed_job] = profile, tick_ms
    batch.add_singly(jobs.some(singly))
    return jobs.some(free)


def track_new_executions(context: ApplyContext, batch: Batch) -> None:
    """Lists the new executions of the jobs from `select_batchable` as unfinished, and sets their start deadlines.

    Each is done only if the job's settings require it.
    """
    for packed_job, job_row in zip(batch.packed_jobs, batch.job_values, strict=True) if batch.needs_tracking else ():
        if packed_job in batch.needs_tracking:
            (profile, tick_ms), execution_key = batch.needs_tracking[packed_job], job_row[rows.JOB_LAST_EXECUTION]
            if profile.tracks_unfinished:
                unfinished.add(context, packed_job, execution_key)
            start_deadline.watch(context, profile, execution_key, tick_ms, _OF_SCHEDULE)
