"""Propagates the successes of many jobs at once: a fast path that writes the same rows as instances.py.

Each success arrives as an item of the dependency work queue, the stored FIFO of outcomes that downstreams have yet to
receive (work_queue.py). A batch holds either the successes of recurring jobs, which count in the instance for their
tick, or those of one-offs, whose tick is 0.

This module handles only the common case, in which no upstream has failed and no pause or overlap policy interferes. It
returns the other items to the head of the queue, for instances.py. Successes can therefore be counted out of order, but
only within a batch that was reported together.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain

from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import instances, kept_instances
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.occurrences.spawn import spawn_downstreams
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import (
    WAIT_HEAD,
    Ended,
    Instance,
    InstanceState,
    Kept,
    Wait,
    Work,
    pack_instance,
    pack_outcome,
)

# The most edges (upstream-downstream pairs) that the fast path follows for one upstream, and for one batch.
MAX_FAN_OUT = 32
MAX_EDGES = 2_000

_OPEN, _FIRED, _SUCCEEDED = int(InstanceState.OPEN), int(InstanceState.FIRED), int(Ended.SUCCEEDED)
_FIRST_JOB = keys.pack_id(1)
_UPSTREAM, _DOWNSTREAM = slice(keys.ID_BYTES), slice(keys.ID_BYTES, None)

# The work item of a success, its packed job, and that job's downstreams.
_Success = tuple[Work, bytes, list[bytes]]


@dataclass(slots=True)
class _Target:
    """A downstream's open instance (its occurrence for one tick) that has counted only successes."""

    key: bytes
    job_row: bytes
    # The number of successes that meets the job's rule.
    needed: int
    upstreams: int
    # Whether the instance had a row before this batch. The other fields are those of that row, an Instance.
    is_stored: bool = False
    succeeded: int = 0
    revived: bool = False
    opened_ms: int = 0


def notify(context: ApplyContext, batch: Sequence[Work]) -> tuple[list[Work], int]:
    """Counts the successes in their downstreams, and starts the jobs whose dependency rules are met.

    Returns the work items that remain for instances.py, and the number of edges read.
    """
    by_tick = bool(batch[0].instance)
    upstreams = id_columns.split_ids(id_columns.pack_ids([work.job for work in batch]))
    edges = _downstreams_of(context, upstreams)
    successes = list(zip(batch, upstreams, edges, strict=False))
    ticks_ms = _plain_ticks_ms(context, successes) if by_tick else dict.fromkeys(chain.from_iterable(edges), 0)
    targets = _targets(context, ticks_ms, by_tick)
    counted = _counted_outcomes(context, targets, successes)
    kept = _admit_ticks(context, targets, ticks_ms, counted) if by_tick else {}
    left: list[Work] = []
    changed: dict[bytes, _Target] = {}
    written: dict[bytes, bytes] = {}
    for work, upstream, downstreams in successes:
        # A tick's success counts in all of its downstreams or in none. A one-off's success counts wherever it can, and
        # instances.py then ignores it in those downstreams.
        is_handled = all(map(targets.__contains__, downstreams)) if by_tick else True
        outcome = pack_outcome(_SUCCEEDED, work.execution)
        for packed_job in downstreams if is_handled else ():
            one = targets.get(packed_job)
            if one is None or (key := one.key + upstream) in written or key in counted:
                is_handled = False
                continue
            if packed_job in kept and not one.succeeded:
                one.opened_ms = work.opens_ms
                kept[packed_job].count += 1
                written[packed_job + keys.LAST_ID] = kept[packed_job].pack()
            one.succeeded += 1
            written[key], changed[packed_job] = outcome, one
        if not (is_handled and downstreams):
            left.append(work)
    written |= _start_met(context, changed, ticks_ms)
    _put_waits(context, written)
    edges_read = sum(map(len, edges))
    for packed_job in kept:
        if (one := changed.get(packed_job)) and one.succeeded < one.upstreams:
            edges_read += instances.opened(context, packed_job, ticks_ms[packed_job])
    return [*left, *batch[len(edges) :]], edges_read


def _start_met(
    context: ApplyContext, changed: Mapping[bytes, _Target], ticks_ms: Mapping[bytes, int]
) -> dict[bytes, bytes]:
    """Starts the instances that have enough successes. Returns the rows to write for all of the instances."""
    met = [
        (packed_job, one.job_row, ticks_ms[packed_job])
        for packed_job, one in changed.items()
        if one.succeeded >= one.needed
    ]
    started, packed = dict(spawn_downstreams(context, met)), {}
    for packed_job, one in changed.items():
        execution = started.get(packed_job, 0)
        state = _FIRED if execution else _OPEN
        packed[one.key] = pack_instance(state, one.succeeded, 0, 0, one.revived, execution, one.opened_ms)
    return packed


def _downstreams_of(context: ApplyContext, upstreams: Iterable[bytes]) -> list[list[bytes]]:
    """Returns the downstream keys of each upstream, stopping after the upstream that reaches MAX_EDGES in total.

    An upstream with more than MAX_FAN_OUT downstreams gets an empty list, so that the caller leaves it to instances.py.
    """
    cursor = context.writer.cursor(context.tables.edges)
    found, edges = [], 0
    for upstream in upstreams:
        downstreams: list[bytes] = []
        if cursor.set_range(upstream + _FIRST_JOB):
            for edge in cursor.iternext(True, False):
                if edge[_UPSTREAM] != upstream or len(downstreams) > MAX_FAN_OUT:
                    break
                downstreams.append(edge[_DOWNSTREAM])
        found.append(downstreams if len(downstreams) <= MAX_FAN_OUT else [])
        edges += len(downstreams)
        if edges >= MAX_EDGES:
            break
    return found


def _plain_ticks_ms(context: ApplyContext, successes: Sequence[_Success]) -> dict[bytes, int]:
    """Returns the tick of each downstream of recurring jobs, without the downstreams that need instances.py.

    Those get successes for several ticks, or from an upstream that is repeated in the batch, revived or retiring.
    """
    ticks_ms: dict[bytes, int] = {}
    unusual: set[bytes] = set()
    retiring = _flagged_upstreams(context, successes)
    seen: set[int] = set()
    for work, _, downstreams in successes:
        if work.job in seen or not work.opens_ms or work.job in retiring:
            unusual.update(downstreams)
        seen.add(work.job)
        for packed_job in downstreams:
            if ticks_ms.setdefault(packed_job, work.instance) != work.instance:
                unusual.add(packed_job)
    return {packed_job: tick_ms for packed_job, tick_ms in ticks_ms.items() if packed_job not in unusual}


def _flagged_upstreams(context: ApplyContext, successes: Sequence[_Success]) -> set[int]:
    """Returns the ids of the upstreams that an `apply` has replaced or pruned, or is about to.

    These need instances.py, because a replaced job's success also counts for the downstreams of the job that replaced
    it.
    """
    if not context.writer.has_rows(context.tables.declared):
        return set()
    flag_keys = {keys.extra(upstream, keys.EXTRA_RETIREMENT): work.job for work, upstream, _ in successes}
    return {flag_keys[key] for key, _ in context.writer.get_many(context.tables.extras, flag_keys)}


def _targets(context: ApplyContext, ticks_ms: Mapping[bytes, int], by_tick: bool) -> dict[bytes, _Target]:
    """Returns the instances that the fast path can handle, by packed job id.

    The job must be BLOCKED, and have no start deadline and no overlap policy that must list unfinished executions. A
    recurring job's newest execution must have finished, and a one-off must never have run or been revived.
    """
    found = job_table.get_many(context.writer, ticks_ms)
    profiles = {key: context.catalog.profile(key) for key in {job_row[rows.JOB_PROFILE] for _, job_row in found}}
    plain = {key for key, profile in profiles.items() if not (profile.tracks_unfinished or profile.start_deadline_ms)}
    blocking = {job_row[rows.JOB_LAST_EXECUTION] for _, job_row in found} - {keys.NO_EXECUTION}
    if by_tick:
        newest = context.executions.get_many(blocking)
        blocking = {key for key, execution_row in newest if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL}
    cursor, targets = context.writer.cursor(context.tables.waits), {}
    tracked, successors = context.tracked, context.successors
    for packed_job, job_row in found:
        if (
            job_row[rows.JOB_STATE] != rows.JOB_BLOCKED
            or job_row[rows.JOB_PROFILE] not in plain
            or (blocking and job_row[rows.JOB_LAST_EXECUTION] in blocking)
            or packed_job in tracked
            or packed_job in successors
            or packed_job in context.deferring
            or not (wait := cursor.get(packed_job))
        ):
            continue
        needed, upstreams = _needed_successes(wait[WAIT_HEAD], len(wait), by_tick)
        if not needed:
            continue
        key = packed_job + (keys.pack_id(ticks_ms[packed_job]) if by_tick else keys.NO_INSTANCE)
        one = _Target(key, job_row, needed, upstreams)
        if value := cursor.get(key):
            counts = Instance.unpack(value)
            is_unusual = counts.failed or counts.skipped or counts.place or (counts.revived and not by_tick)
            if counts.state != _OPEN or is_unusual:
                continue
            one.is_stored, one.succeeded = True, counts.succeeded
            one.revived, one.opened_ms = counts.revived, counts.opened_ms
        targets[packed_job] = one
    return targets


@lru_cache(maxsize=1_024)
def _needed_successes(head: bytes, wait_bytes: int, by_tick: bool) -> tuple[int, int]:
    """Returns how many successes meet a job's dependency rule, and how many upstreams it has.

    `head` is the fixed-size start of the job's Wait row (its rule and upstreams), and `wait_bytes` is that row's
    length. `by_tick` is true for a batch of recurring jobs, and false for one-offs. Both numbers are 0 if the fast
    path cannot handle the job: it is of the other kind, mixes recurring and one-off upstreams, has a recurring upstream
    that will not run again, or is an error step, which no success starts.
    """
    wait = Wait.unpack(head.ljust(wait_bytes))
    if wait.recurring != by_tick or wait.gone or (by_tick and wait.once) or wait.rule == Rule.ANY_FAILED:
        return 0, 0
    after_one = evaluate_rule(Rule(wait.rule), wait.total, succeeded=1, failed=0, skipped=0)
    return 1 if after_one is Verdict.MET else wait.total, wait.total


def _counted_outcomes(
    context: ApplyContext, targets: Mapping[bytes, _Target], successes: Sequence[_Success]
) -> set[bytes]:
    """Returns the keys of the outcomes that the instances already have from the jobs of these successes."""
    stored = {packed_job: one.key for packed_job, one in targets.items() if one.is_stored}
    if not stored:
        return set()
    wanted = [stored[one] + upstream for _, upstream, downstreams in successes for one in downstreams if one in stored]
    return {key for key, _ in context.writer.get_many(context.tables.waits, wanted)}


def _admit_ticks(
    context: ApplyContext, targets: dict[bytes, _Target], ticks_ms: Mapping[bytes, int], counted: Iterable[bytes]
) -> dict[bytes, Kept]:
    """Removes the recurring targets that have one of the `counted` outcomes, or whose instance cannot simply be added.

    Returns the Kept row (the job's count of stored instances) of each job whose instance does not exist yet.
    """
    for key in counted:
        targets.pop(key[: keys.ID_BYTES], None)
    kept = _kept(context, [packed_job for packed_job, one in targets.items() if not one.is_stored])
    for packed_job, bound in kept.items():
        if bound.count >= kept_instances.KEPT_INSTANCES_MAX or ticks_ms[packed_job] <= bound.dropped_until_ms:
            del targets[packed_job]
        elif ticks_ms[packed_job] <= bound.passed_ms:
            # The tick is older than the point up to which old instances have been dropped. Such an instance needs an
            # entry in a list (Place.LATE, see kept_instances.py), which only instances.py writes.
            del targets[packed_job]
    return kept


def close(context: ApplyContext, batch: Sequence[Work]) -> tuple[list[Work], int]:
    """Deletes the instances whose executions have succeeded, if every upstream's outcome has been counted in them.

    Returns the work items that remain for kept_instances.py, and the number of rows deleted.
    """
    writer, table = context.writer, context.tables.waits
    packed_jobs = [keys.pack_id(work.job) for work in batch]
    instance_keys = [
        packed_job + keys.pack_id(work.instance) for packed_job, work in zip(packed_jobs, batch, strict=True)
    ]
    found = dict(writer.get_many(table, packed_jobs + instance_keys))
    states = {packed_job: job_row[rows.JOB_STATE] for packed_job, job_row in job_table.get_many(writer, packed_jobs)}
    left: list[Work] = []
    gone: list[bytes] = []
    closed: list[bytes] = []
    for work, packed_job, key in zip(batch, packed_jobs, instance_keys, strict=True):
        if work.instance and key in found and states.get(packed_job) == rows.JOB_BLOCKED and len(gone) < MAX_EDGES:
            wait, counts = Wait.unpack(found[packed_job]), Instance.unpack(found[key])
            is_unusual = wait.once or counts.place or counts.skipped
            if counts.execution == work.execution and counts.ended == wait.total and not is_unusual:
                gone += [key, *[key + upstream for upstream in id_columns.split_ids(wait.upstreams)]]
                closed.append(packed_job)
                continue
        left.append(work)
    writer.delete_many(table, gone)
    kept = _kept(context, closed)
    for packed_job in closed:
        kept[packed_job].count -= 1
    _put_waits(context, {packed_job + keys.LAST_ID: bound.pack() for packed_job, bound in kept.items()})
    return left, len(gone)


def _kept(context: ApplyContext, packed_jobs: Sequence[bytes]) -> dict[bytes, Kept]:
    found = context.writer.get_many(context.tables.waits, [packed_job + keys.LAST_ID for packed_job in packed_jobs])
    known = {key[: keys.ID_BYTES]: Kept.unpack(value) for key, value in found}
    return {packed_job: known.get(packed_job) or Kept() for packed_job in packed_jobs}


def _put_waits(context: ApplyContext, values: dict[bytes, bytes]) -> None:
    in_order = sorted(values)
    context.writer.put_many(context.tables.waits, in_order, [*map(values.__getitem__, in_order)])
