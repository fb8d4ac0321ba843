"""Defers a new execution while its job has as many runs as its overlap policy allows.

overlap.py decides whether an occurrence gets an execution, and this module decides when that execution becomes ready.
The two differ for a replay, which always gets an execution, and after a run has ended while its handler is still
stopping. A retry keeps the place of its execution, and waits only for its own handler (executions/retries.py).

A job has one *place* under SKIP, QUEUE and REPLACE, and `overlap_limit` places under ALLOW. An execution takes a
place while it is admitted and unfinished, while its handler is stopping, and while it has orphans. A predecessor's
execution also takes a place of each linked successor. A trigger that ignores the policy is admitted without a place.

Invariants:

* A deferred execution is SNOOZED until NEVER_MS, has never been leased, and is listed as deferred in the table
  `unfinished` (store/executions/deferred_rows.py). Its job is tracked there, and is in `context.deferring`.
* Between log entries, a job with deferred executions has no free place, unless an update has lifted its limit. They
  are admitted oldest first.
* Executions are admitted only at the end of a log entry, by `advance`. A rule that ends several executions of a job has
  read their rows beforehand, so the end of one must not change another.
"""

from collections.abc import Iterator
from itertools import islice

from raftsched.model.limits import OVERLAP_LIMIT_MAX
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.executions import retries, unfinished
from raftsched.state.rules.executions.revoke import leave_ready
from raftsched.state.rules.occurrences.predecessor_runs import linked_predecessors, linked_successors
from raftsched.store import keys, rows
from raftsched.store.executions import deferred_rows, families, family_walks, orphan_rows
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.jobs import job_table, key_holders, predecessors


def admit(context: ApplyContext, packed_job: bytes, job_row: bytes, execution_key: bytes) -> None:
    """Defers a new, ready execution unless a place is free and no other execution waits for it."""
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if not settings.places(job_row):
        return
    is_first = not any(has_deferred(context, one) for one in _sharing(context, packed_job))
    if is_first and _free_places(context, packed_job, besides=execution_key):
        return
    (execution_row,) = context.executions.get_all([execution_key])
    leave_ready(context, execution_key, execution_row)
    retries.defer(context, execution_key, execution_row, families.NEVER_MS)
    unfinished.track(context, packed_job)
    unfinished.remove(context, packed_job, execution_key)
    context.writer.put(context.tables.unfinished, deferred_rows.key_of(execution_key, execution_row), b"")
    unfinished.set_deferring(context, packed_job)
    # The replay of a parent takes over its orphans, which may be what another replay waits for.
    recheck(context, packed_job)


def has_deferred(context: ApplyContext, packed_job: bytes) -> bool:
    return packed_job in context.deferring and any(deferred_rows.deferred(context.writer, packed_job))


def is_deferred(context: ApplyContext, execution_key: bytes) -> bool:
    execution_row = context.executions.get(execution_key) if context.deferring else None
    if execution_row is None:
        return False
    return context.writer.get(context.tables.unfinished, deferred_rows.key_of(execution_key, execution_row)) is not None


def recheck(context: ApplyContext, packed_job: bytes) -> None:
    """Call when a place of the job may have become free."""
    if context.deferring:
        context.to_admit.update(context.deferring.intersection(_sharing(context, packed_job)))


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    """Must run before the listener of overlap.py, which removes only admitted executions from the list."""
    if not context.deferring:
        return
    packed_jobs = set(ended.batch.packed_jobs())
    deferring = packed_jobs & context.deferring
    for execution_key, execution_row in ended.items if deferring else ():
        if execution_row[rows.EXECUTION_JOB] in deferring:
            _end_deferral(context, execution_key, execution_row)
    for packed_job in packed_jobs if context.successors else deferring:
        recheck(context, packed_job)


def advance(context: ApplyContext) -> None:
    """Admits the deferred executions for which this log entry has freed places. A predecessor's go first."""
    packed_jobs, admitted = sorted(context.to_admit), list[int]()
    context.to_admit.clear()
    for packed_job in packed_jobs:
        # The executions of a deleted job are cancelled as its history is removed.
        if (job_row := job_table.get(context.writer, packed_job)) is not None:
            admitted += map(keys.unpack_id, _admit_oldest(context, packed_job))
        if has_deferred(context, packed_job):
            continue
        if job_row and not unfinished.is_limited(context.catalog.profile(job_row[rows.JOB_PROFILE])):
            # An update has lifted the limit, and the fast paths would not keep the job's list complete.
            unfinished.forget(context, packed_job)
        if not any(key_holders.handlers_of_job(context.writer, packed_job)):
            unfinished.clear_deferring(context, packed_job)
    if admitted:
        retries.make_retries_ready(context, admitted)


def _admit_oldest(context: ApplyContext, packed_job: bytes) -> list[bytes]:
    """Returns the executions that the caller must make ready."""
    if not has_deferred(context, packed_job):
        return []
    # If an update has lifted the limit, each execution that ends admits up to OVERLAP_LIMIT_MAX more.
    free = _free_places(context, packed_job)
    oldest = list(islice(deferred_rows.deferred(context.writer, packed_job), free))
    for execution_key, execution_row in context.executions.get_many(oldest):
        retries.leave_backoff(context, execution_key, execution_row)
        _end_deferral(context, execution_key, execution_row)
    return oldest


def _end_deferral(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Lists the execution as admitted if it is deferred. The replay of its children has waited for that."""
    writer = context.writer
    if writer.delete(context.tables.unfinished, deferred_rows.key_of(execution_key, execution_row)):
        unfinished.add(context, execution_row[rows.EXECUTION_JOB], execution_key)
        family = families.of_execution(writer, keys.unpack_id(execution_key))
        if family and family.replaying:
            family_walks.begin(writer, context.index, Walk(Action.REPLAY, family.id))


def _sharing(context: ApplyContext, packed_job: bytes) -> list[bytes]:
    return predecessors.with_linked(context.writer, packed_job) if context.successors else [packed_job]


def _free_places(context: ApplyContext, packed_job: bytes, besides: bytes = b"") -> int:
    """Returns how many executions of the job its own policy and those of its successors would admit now."""
    writer, free = context.writer, OVERLAP_LIMIT_MAX
    for owner, job_row in job_table.get_many(writer, [packed_job, *linked_successors(context, packed_job)]):
        if places := context.catalog.profile(job_row[rows.JOB_PROFILE]).places(job_row):
            counted = (owner, job_row), *linked_predecessors(context, owner)
            taken = {execution for one in counted for execution in _taking_places(context, *one, places + 1)}
            free = min(free, places - len(taken - {besides}))
    return max(0, free)


def _taking_places(context: ApplyContext, packed_job: bytes, job_row: bytes, enough: int) -> Iterator[bytes]:
    """Yields the keys of the job's executions that take places: all of them, or at least `enough`."""
    yield from unfinished.admitted(context, packed_job, job_row, enough)
    if packed_job in context.deferring:
        yield from islice(key_holders.handlers_of_job(context.writer, packed_job), enough)
    if unfinished.has_orphans(context, packed_job):
        runs = map(keys.pack_id, islice(orphan_rows.runs(context.writer, packed_job), unfinished.MAX_EXECUTIONS))
        yield from islice((run for run in runs if not is_deferred(context, run)), enough)
