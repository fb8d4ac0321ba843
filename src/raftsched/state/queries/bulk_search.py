"""Finds the items of a bulk action: the jobs or executions that match its filter and that the action can change.

The leader calls `find_items` and proposes the items in BulkSlice commands (commands/bulk.py). Costs are in roughly
microseconds; see search/progress.py.
"""

import copy
import sys
from collections.abc import Iterator
from functools import cache
from itertools import islice, takewhile

from raftsched.model import levels
from raftsched.model.bulk_kinds import ENDS_JOBS, ON_EXECUTIONS, due_job_rank
from raftsched.model.limits import HISTORY_SEARCH_MAX
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries import bulk_due_jobs
from raftsched.state.queries.backfills import running_backfill
from raftsched.state.queries.jobs import derived_state, get_profile
from raftsched.state.queries.search import contents, executions, jobs
from raftsched.state.queries.search.matchers import LOOKUP_COST, ExecutionMatcher, JobMatcher
from raftsched.state.queries.search.progress import Progress, take
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View, level_of
from raftsched.store.executions import families
from raftsched.store.executions.families import ChildRange, Family, parent_of
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import counted_items, dormancy, job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import id_gaps
from raftsched.v1 import bulk_pb2, job_pb2

_WAITING = {
    job_pb2.JOB_STATE_SCHEDULED,
    job_pb2.JOB_STATE_BLOCKED,
    job_pb2.JOB_STATE_UPSTREAM_FAILED,
    job_pb2.JOB_STATE_NOT_NEEDED,
}
# For each kind of action, the states of the jobs or executions that it applies to.
STATES: dict[int, frozenset[int]] = {
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS: frozenset({ExecutionState.DEAD_LETTER}),
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS: frozenset({ExecutionState.DEAD_LETTER}),
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS: frozenset(ExecutionState).difference(TERMINAL),
    # Pause, resume and cancel apply to a COMPLETED job only if it has work left; see _applies_to_completed.
    bulk_pb2.BULK_KIND_PAUSE_JOBS: frozenset({*_WAITING, job_pb2.JOB_STATE_COMPLETED}),
    bulk_pb2.BULK_KIND_RESUME_JOBS: frozenset({job_pb2.JOB_STATE_PAUSED, job_pb2.JOB_STATE_COMPLETED}),
    bulk_pb2.BULK_KIND_CANCEL_JOBS: frozenset(
        {*_WAITING, job_pb2.JOB_STATE_PAUSED, job_pb2.JOB_STATE_ACTIVE, job_pb2.JOB_STATE_COMPLETED}
    ),
    bulk_pb2.BULK_KIND_DELETE_JOBS: frozenset(job_pb2.JobState.values()),
}
# Cancelling or deleting a job whose runs may overlap reads up to a thousand of its executions. This extra cost keeps
# the number of such jobs in one BulkSlice small.
_HISTORY_COST = 2_000
# The cost of starting a scan, and the factor by which the id windows of `_oldest_first` grow.
_WINDOW_COST = 200
_WINDOW_GROWTH = 4
# The budget of one slice of a search that runs on a thread. It covers several of the largest payloads.
THREAD_COST = 20_000


def reads_payloads(action: bulk_pb2.BulkAction) -> bool:
    return contents.reads_payloads(action.jobs) or contents.reads_payloads(action.executions)


def newest_first(view: View, action: bulk_pb2.BulkAction, newest_id: int) -> Iterator[Progress[int]]:
    """Scans for the action's items from `newest_id` down. A position is the newest id yet to be scanned."""
    scan = _matches(view, action, newest_id)
    if action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS:
        takes_trees = level_of(view) >= levels.DELETED_DESCENDANTS
    else:
        takes_trees = action.kind in (bulk_pb2.BULK_KIND_CANCEL_JOBS, bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS)
    if not (takes_trees and view.cursor(view.tables.families).first()):
        return scan
    wanted = action.executions if action.kind in ON_EXECUTIONS else action.jobs
    names_job = wanted.name_contains or action.executions.job_id or action.executions.job_name
    is_aimed = wanted.handler or wanted.parent_job_id or names_job
    return _without_descendants(view, action, scan, spares_cleanups=not is_aimed)


def _without_descendants(
    view: View, action: bulk_pb2.BulkAction, scan: Iterator[Progress[int]], *, spares_cleanups: bool
) -> Iterator[Progress[int]]:
    """Omits the items that the cancel or the deletion of another item, an ancestor that needs them, will reach.

    Cancelling them first would end their parent's wait, and so start its next stage. Deleting them would be refused.
    `spares_cleanups` also omits the cleanups that an earlier cancel has started, and their descendants.
    """
    reader, on_executions = ExecutionReader(view), action.kind in ON_EXECUTIONS
    job_matcher, execution_matcher = JobMatcher(view, action.jobs), ExecutionMatcher(view, action.executions)

    def needs_children(execution_row: bytes) -> bool:
        if action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS:
            return not is_finished(execution_row)
        return execution_row[rows.EXECUTION_STATUS] not in TERMINAL

    @cache
    def covers(family: Family | None) -> bool:
        if family is None:
            return False
        execution_row, packed_job = reader.get(keys.pack_id(family.execution)), keys.pack_id(family.job)
        job_row = job_table.get(view, packed_job)
        if not execution_row or not job_row or not needs_children(execution_row):
            is_item = False
        elif on_executions:
            is_in_range = not action.HasField("newest_id") or family.execution <= action.newest_id
            is_item = is_in_range and execution_matcher.matches(family.execution, execution_row)
        else:
            is_item = derived_state(view, job_row) in STATES[action.kind] and job_matcher.matches(packed_job, job_row)
        return is_item or covers(parent_of(view, family.job))

    @cache
    def is_spared(siblings: ChildRange | None) -> bool:
        if siblings is None:
            return False
        spawn, family = families.get_spawn(view, siblings.family, siblings.spawn), families.get(view, siblings.family)
        return spawn.unfinished > 0 if spawn.is_cleanup else is_spared(families.range_of(view, family.job))

    def is_omitted(job: int) -> bool:
        return covers(parent_of(view, job)) or (spares_cleanups and is_spared(families.range_of(view, job)))

    for progress in scan:
        item, row = progress.found or (0, b"")
        if item and is_omitted(rows.number_at(row, rows.EXECUTION_JOB) if on_executions else item):
            yield Progress(item - 1, progress.cost + 2 * LOOKUP_COST)
        else:
            yield progress


def _matches(view: View, action: bulk_pb2.BulkAction, newest_id: int) -> Iterator[Progress[int]]:
    states = STATES[action.kind]
    if action.kind in ON_EXECUTIONS:
        wanted = copy.deepcopy(action.executions)
        wanted.states[:] = sorted(states.intersection(wanted.states or states))  # type: ignore[arg-type]
        wanted.unresolved = True
        yield from executions.newest_first(view, wanted, newest_id)
        return
    # A pause also applies to a dormant schedule, which counts as paused.
    scanned = states | {job_pb2.JOB_STATE_PAUSED} if action.kind == bulk_pb2.BULK_KIND_PAUSE_JOBS else states
    for position, cost, found in jobs.by_id(view, action.jobs, newest_id + 1, newest_first=True, states=scanned):
        job, job_row = found or (position, None)
        is_taken = job_row is not None and derived_state(view, job_row) in states
        if job_row and is_taken and job_row[rows.JOB_STATE] == rows.JOB_COMPLETED:
            is_taken, read = _applies_to_completed(view, action.kind, job, job_row)
            cost += read * LOOKUP_COST
        elif job_row and action.kind == bulk_pb2.BULK_KIND_PAUSE_JOBS and job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
            is_taken = dormancy.is_dormant(view, job)
        if is_taken:
            yield Progress(job, cost + LOOKUP_COST, found)
        else:
            yield Progress(job - 1, cost + LOOKUP_COST)


def _applies_to_completed(view: View, kind: int, job: int, job_row: bytes) -> tuple[bool, int]:
    """Whether the action can change a COMPLETED job. Also returns the number of executions read."""
    if kind == bulk_pb2.BULK_KIND_DELETE_JOBS:
        return True, 0
    if kind == bulk_pb2.BULK_KIND_CANCEL_JOBS:
        return _has_unfinished(view, job, job_row)
    is_paused = view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_COMPLETED_PAUSE)) is not None
    return is_paused if kind == bulk_pb2.BULK_KIND_RESUME_JOBS else not is_paused and _has_pending_runs(view, job), 0


def _has_pending_runs(view: View, job: int) -> bool:
    """Whether the job has an occurrence in its overlap queue, or a running backfill."""
    if any(keys_with_prefix(view.cursor(view.tables.extras), keys.extra(keys.pack_id(job), keys.EXTRA_WAITING))):
        return True
    return running_backfill(view, job) is not None


def _has_unfinished(view: View, job: int, job_row: bytes) -> tuple[bool, int]:
    """Whether the job has an unfinished execution or pending runs. Also returns the number of executions read.

    Like CancelJob, it reads only the newest execution, or up to HISTORY_SEARCH_MAX if older ones may be unfinished.
    Both assume that a longer history has an unfinished execution.
    """
    packed_job = keys.pack_id(job)
    if any(with_prefix(view, view.tables.unfinished, packed_job)) or _has_pending_runs(view, job):
        return True, 0
    profile = get_profile(view, job_row[rows.JOB_PROFILE])
    # With an overlap limit, the table `unfinished` lists all unfinished executions.
    overlaps = profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW and not profile.overlap_limit
    is_searched = overlaps or view.get(view.tables.extras, keys.extra(packed_job, keys.EXTRA_UNSEARCHED)) is not None
    links = executions.chain(view, job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION))
    read, may_have_older = 0, is_searched
    for read, (_, execution_row, previous) in enumerate(islice(links, HISTORY_SEARCH_MAX if is_searched else 1), 1):
        if execution_row is not None and execution_row[rows.EXECUTION_STATUS] not in TERMINAL:
            return True, read
        # Retention removes an execution only if all older ones have finished.
        if execution_row is None or not previous:
            may_have_older = False
    return may_have_older and read > 0, read


def find_items(
    view: View, action: bulk_pb2.BulkAction, passed: int, *, limit: int, max_cost: int
) -> tuple[dict[int, bytes], int]:
    """Returns the rows of the action's next items by id, in the action's order, and the new value of `passed`.

    `passed` is the action's cursor: the number of ids that it has already covered.
    """
    items, passed_after = _next_matches(view, action, passed, limit, max_cost)
    offset = counted_items.DUE_JOB if passed >= action.newest_id else 0
    counted = counted_items.allowed(view, action.id, [offset + item for item in items])
    return {item: row for item, row in items.items() if offset + item in counted}, passed_after


def _next_matches(
    view: View, action: bulk_pb2.BulkAction, passed: int, limit: int, max_cost: int
) -> tuple[dict[int, bytes], int]:
    if action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS:
        return _oldest_first(view, action, passed, limit, max_cost)
    if passed >= action.newest_id and action.HasField("due_jobs"):
        due_jobs = bulk_due_jobs.newest_first(view, action, due_job_rank(action, passed + 1))
        page = take(due_jobs, limit=limit, max_cost=max_cost)
        return dict(page.items), due_job_rank(action, page.next or action.due_jobs.first_job_id - 1) - 1
    scan = newest_first(view, action, action.newest_id - passed)
    if action.kind in ENDS_JOBS:
        scan = (_with_history(view, progress) for progress in scan)
    page = take(scan, limit=limit, max_cost=max_cost)
    return dict(page.items), action.newest_id - (page.next or 0)


def _with_history(view: View, progress: Progress[int]) -> Progress[int]:
    """Adds _HISTORY_COST to the progress report if ending its job requires a search of the job's executions."""
    _, job_row = progress.found or (0, None)
    if job_row is None or not rows.number_at(job_row, rows.JOB_LAST_EXECUTION):
        return progress
    profile = get_profile(view, job_row[rows.JOB_PROFILE])
    recurs = job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE or profile.dependency_rule
    is_searched = recurs and profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW
    return progress._replace(cost=progress.cost + _HISTORY_COST) if is_searched else progress


def _oldest_first(
    view: View, action: bulk_pb2.BulkAction, passed: int, limit: int, max_cost: int
) -> tuple[dict[int, bytes], int]:
    """Finds items in ascending order of id, so that dead letters are replayed in their original order.

    Scans only run from newest to oldest. This function therefore scans growing windows of ids and reverses each, until
    a window exceeds the limit or the budget.
    """
    items: dict[int, bytes] = {}
    gaps = id_gaps.read(view)
    # Each id may have a payload of megabytes.
    width = first_width = 1 if reads_payloads(action) else limit
    while passed < action.newest_id and len(items) < limit and max_cost > 0:
        # No execution has an id that a restore has skipped, and windows would take thousands of calls to cross them.
        passed = min(max([passed, *(gap.end for gap in gaps if gap.executions <= passed)]), action.newest_id)
        end = min(passed + width, action.newest_id)
        scan = _window(view, action, passed, end)
        # The ids are scanned in ranges (windows). The first window is read even if that exceeds `max_cost`, so that
        # every call makes progress.
        page = take(scan, limit=limit - len(items), max_cost=max_cost if width > first_width else sys.maxsize)
        if page.next is not None and width > first_width:
            break
        items.update(reversed(page.items))
        passed, width, max_cost = end, width * _WINDOW_GROWTH, max_cost - page.examined - _WINDOW_COST
    return items, passed


def _window(view: View, action: bulk_pb2.BulkAction, after_id: int, newest_id: int) -> Iterator[Progress[int]]:
    return takewhile(lambda progress: progress.position > after_id, newest_first(view, action, newest_id))
