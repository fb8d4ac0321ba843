"""Chooses the classes with which the ApplyContext of each level writes to the store."""

import hashlib
from collections.abc import Callable
from typing import NamedTuple, cast

import xxhash

from raftsched.model import levels
from raftsched.state.earlier.executions import ExecutionsOfLevel1, ExecutionsOfLevel2, ExecutionsOfLevel3
from raftsched.state.earlier.feed import FeedOfLevel1, FeedOfLevel2, FeedOfLevel3, FeedOfLevel5
from raftsched.state.earlier.interning import ScheduleInternerOfLevel3, WholeProfileInterner
from raftsched.state.earlier.names import NameWriterOfLevel1
from raftsched.state.earlier.omissions import DependencyQueueOfLevel2, NoExpiryIndex, has_name
from raftsched.state.earlier.paces import circuits as paces
from raftsched.state.earlier.paces.outliers import Outliers
from raftsched.state.earlier.paces.selector import SelectorOfLevel6
from raftsched.state.memory.dependency_queue import DependencyQueue
from raftsched.state.memory.feed import Feed
from raftsched.state.memory.interning import Interner
from raftsched.state.memory.schedule_interning import ScheduleInterner
from raftsched.state.scheduler.circuits import Circuits
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.selector import Selector
from raftsched.state.scheduler.worker_circuits import WorkerCircuits
from raftsched.store.due.writing import DueIndex
from raftsched.store.earlier import whole_jobs
from raftsched.store.earlier.due_rows import DueIndexOfLevel3, DueIndexOfLevel5
from raftsched.store.earlier.executions import GroupReader
from raftsched.store.earlier.history_writer import HistoryWriterOfLevel5
from raftsched.store.earlier.migration import MigratingExecutions
from raftsched.store.earlier.whole_blocks import ExecutionsOfLevel4
from raftsched.store.executions.writing import Executions
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.names import NameWriter
from raftsched.store.queues.history_writer import HistoryWriter
from raftsched.store.records.expiry_writer import ExpiryWriter
from raftsched.store.writer import Hash, Writer


class Components(NamedTuple):
    """The defaults are those of the highest level."""

    executions: type[Executions] = Executions
    feed: type[Feed] = Feed
    names: type[NameWriter] = NameWriter
    interner: type[Interner] = Interner
    due: type[DueIndex] = DueIndex
    job_writer: job_table.JobWriter = job_table
    new_hash: Callable[[], Hash] = xxhash.xxh3_128
    schedules: type[ScheduleInterner] = ScheduleInterner
    expiry: type[ExpiryWriter] = ExpiryWriter
    history: type[HistoryWriter] = HistoryWriter
    graph: type[DependencyQueue] = DependencyQueue
    may_forward_outcomes: Callable[[bytes], bool] = retirement_flags.may_forward_outcomes
    counts_reads: bool = True
    logs_all_pointers: bool = False


_OF_LEVEL_3 = Components(
    executions=ExecutionsOfLevel3,
    feed=FeedOfLevel3,
    interner=WholeProfileInterner,
    due=DueIndexOfLevel3,
    job_writer=whole_jobs,
    new_hash=hashlib.sha256,
    schedules=ScheduleInternerOfLevel3,
    expiry=NoExpiryIndex,
    history=HistoryWriterOfLevel5,
    may_forward_outcomes=has_name,
    counts_reads=False,
    logs_all_pointers=True,
)
_OF_LEVEL_2 = _OF_LEVEL_3._replace(executions=ExecutionsOfLevel2, feed=FeedOfLevel2, graph=DependencyQueueOfLevel2)
_OF_LEVEL = {
    levels.LEVEL_3: _OF_LEVEL_3,
    levels.LEVEL_2: _OF_LEVEL_2,
    levels.LEVEL_1: _OF_LEVEL_2._replace(executions=ExecutionsOfLevel1, feed=FeedOfLevel1, names=NameWriterOfLevel1),
}


def components_at(level: int, writer: Writer) -> Components:
    if level in _OF_LEVEL:
        return _OF_LEVEL[level]
    executions = MigratingExecutions if GroupReader(writer).has_any else Executions
    if level < levels.REPACKING:
        executions = ExecutionsOfLevel4
    due = DueIndex if level >= levels.FIRING_CREATES else DueIndexOfLevel5
    counts_reads, logs_all_pointers = level >= levels.READ_BUDGETS, level < levels.SHORTER_POINTER_LOG
    chosen = Components(executions, due=due, counts_reads=counts_reads, logs_all_pointers=logs_all_pointers)
    if level < levels.BUFFERED_BOOKKEEPING:
        return chosen._replace(feed=FeedOfLevel5, history=HistoryWriterOfLevel5)
    return chosen


def circuits_at(level: int, writer: Writer, limits: Limits) -> tuple[Circuits, WorkerCircuits, type[Selector]]:
    """Loads a level's circuits. The classes of level 6 have only the members that shared code uses."""
    if level >= levels.STREAKS:
        return Circuits(writer, limits.limited), WorkerCircuits(writer), Selector
    return cast("Circuits", paces.Circuits(writer, limits)), cast("WorkerCircuits", Outliers(writer)), SelectorOfLevel6
