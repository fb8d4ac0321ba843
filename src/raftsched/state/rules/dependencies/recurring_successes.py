"""Propagates the successes of many recurring jobs at once: a fast path that writes the same rows as instances.py.

Each success arrives as an item of the dependency work queue, the stored FIFO of outcomes that downstreams have yet to
receive (work_queue.py). This module handles only the common case, in which no upstream has failed and no pause or
overlap policy interferes. It returns the other items to the head of the queue, for instances.py. Successes can
therefore be counted out of order, but only within a batch that was reported together. This module is used from level 2
on.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache

from raftsched.model import levels
from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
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
    pack_outcome,
)

# The most edges (upstream-downstream pairs) that the fast path follows for one upstream, and for one batch.
MAX_FAN_OUT = 32
MAX_EDGES = 2_000

_OPEN, _FIRED, _SUCCEEDED = int(InstanceState.OPEN), int(InstanceState.FIRED), int(Ended.SUCCEEDED)
_FIRST_JOB = keys.pack_id(1)
_UPSTREAM, _DOWNSTREAM = slice(keys.ID_BYTES), slice(keys.ID_BYTES, None)

# The work item of a success, and the keys of its job's downstreams.
_Success = tuple[Work, list[bytes]]


@dataclass(slots=True)
class _Target:
    """A downstream's instance (its occurrence for one tick) that is being notified.

    `counts` is None if it has no row yet.
    """

    key: bytes
    instance_ms: int
    job_row: bytes
    # The number of successes that meets the job's rule.
    needed: int
    upstreams: int
    counts: Instance | None = None


def notify(context: ApplyContext, batch: Sequence[Work]) -> tuple[list[Work], int]:
    """Counts the successes in their downstreams, and starts the jobs whose dependency rules are met.

    Returns the work items that remain for instances.py, and the number of edges read.
    """
    successes = list(zip(batch, downstreams_of(context, [keys.pack_id(work.job) for work in batch]), strict=False))
    targets, kept = _eligible_instances(context, successes)
    left: list[Work] = []
    changed: dict[bytes, Instance] = {}
    written: dict[bytes, bytes] = {}
    for work, downstreams in successes:
        if not downstreams or not all(map(targets.__contains__, downstreams)):
            left.append(work)
            continue
        upstream, outcome = keys.pack_id(work.job), pack_outcome(_SUCCEEDED, work.execution)
        for packed_job in downstreams:
            one = targets[packed_job]
            if one.counts is None:
                one.counts = Instance(opened_ms=work.opens_ms)
                kept[packed_job].count += 1
                written[packed_job + keys.LAST_ID] = kept[packed_job].pack()
            one.counts.succeeded += 1
            changed[packed_job] = one.counts
            written[one.key + upstream] = outcome
    met = [
        (packed_job, one.job_row, one.instance_ms)
        for packed_job, counts in changed.items()
        if counts.succeeded >= (one := targets[packed_job]).needed
    ]
    for packed_job, execution in spawn_downstreams(context, met):
        changed[packed_job].state, changed[packed_job].execution = _FIRED, execution
    written.update({targets[packed_job].key: counts.pack() for packed_job, counts in changed.items()})
    put_waits(context, written)
    edges = sum([len(downstreams) for _, downstreams in successes])
    for packed_job in kept if context.level >= levels.SKIPS_REACH_DOWNSTREAMS else ():
        if packed_job in changed and changed[packed_job].succeeded < targets[packed_job].upstreams:
            edges += instances.opened(context, packed_job, targets[packed_job].instance_ms)
    return left + list(batch[len(successes) :]), edges


def downstreams_of(context: ApplyContext, upstreams: Iterable[bytes]) -> list[list[bytes]]:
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


def starts_freely(profile: Profile) -> bool:
    """Whether these settings have no start deadline, and no overlap policy that must list unfinished executions."""
    return not (profile.tracks_unfinished or profile.start_deadline_ms)


def _eligible_instances(
    context: ApplyContext, successes: Sequence[_Success]
) -> tuple[dict[bytes, _Target], dict[bytes, Kept]]:
    """Returns the instances that the fast path can handle, by packed job id.

    Also returns the Kept row (the job's count of stored instances) of each job whose instance does not exist yet.
    """
    instances_ms: dict[bytes, int] = {}
    unusual: set[bytes] = set()
    retiring = _flagged_upstreams(context, successes)
    seen: set[int] = set()
    for work, downstreams in successes:
        if work.job in seen or not work.opens_ms or work.job in retiring:
            unusual.update(downstreams)
        seen.add(work.job)
        for packed_job in downstreams:
            if instances_ms.setdefault(packed_job, work.instance) != work.instance:
                unusual.add(packed_job)
    job_rows = _free_to_start(context, [packed_job for packed_job in instances_ms if packed_job not in unusual])
    targets = {
        packed_job: _Target(
            packed_job + keys.pack_id(instances_ms[packed_job]),
            instances_ms[packed_job],
            job_rows[packed_job],
            needed,
            (len(wait) - WAIT_HEAD.stop) // keys.ID_BYTES,
        )
        for packed_job, wait in context.writer.get_many(context.tables.waits, job_rows)
        if (needed := needed_successes(wait[WAIT_HEAD], len(wait), True))
    }
    _load_counts(context, targets, successes)
    kept = _kept(context, [packed_job for packed_job, one in targets.items() if one.counts is None])
    for packed_job, bound in kept.items():
        if bound.count >= kept_instances.KEPT_INSTANCES_MAX or instances_ms[packed_job] <= bound.dropped_until_ms:
            del targets[packed_job]
        elif instances_ms[packed_job] <= bound.passed_ms and context.level >= levels.INSTANCES_SET_ASIDE:
            # The tick is older than the point up to which old instances have been dropped. Such an instance needs an
            # entry in a list (Place.LATE, see kept_instances.py), which only instances.py writes.
            del targets[packed_job]
    return targets, kept


def _flagged_upstreams(context: ApplyContext, successes: Sequence[_Success]) -> set[int]:
    """Returns the ids of the upstreams that an `apply` has replaced or pruned, or is about to.

    These need instances.py, because a replaced job's success also counts for the downstreams of the job that replaced
    it.
    """
    if not context.writer.has_rows(context.tables.declared):
        return set()
    flag_keys = {keys.extra(keys.pack_id(work.job), keys.EXTRA_RETIREMENT): work.job for work, _ in successes}
    return {flag_keys[key] for key, _ in context.writer.get_many(context.tables.extras, flag_keys)}


def _free_to_start(context: ApplyContext, packed_jobs: Sequence[bytes]) -> dict[bytes, bytes]:
    """Returns the rows of those jobs that are BLOCKED, have no unfinished execution, and pass `starts_freely`."""
    found = job_table.get_many(context.writer, packed_jobs)
    profiles = {key: context.catalog.profile(key) for key in {job_row[rows.JOB_PROFILE] for _, job_row in found}}
    plain = {key for key, profile in profiles.items() if starts_freely(profile)}
    newest = {job_row[rows.JOB_LAST_EXECUTION] for _, job_row in found} - {keys.NO_EXECUTION}
    busy = {
        execution_row[rows.EXECUTION_JOB]
        for _, execution_row in context.executions.get_many(newest)
        if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL
    }
    return {
        packed_job: job_row
        for packed_job, job_row in found
        if job_row[rows.JOB_STATE] == rows.JOB_BLOCKED
        and job_row[rows.JOB_PROFILE] in plain
        and packed_job not in busy
        and packed_job not in context.tracked
        and packed_job not in context.successors
    }


@lru_cache(maxsize=1_024)
def needed_successes(head: bytes, wait_bytes: int, by_tick: bool) -> int:
    """Returns how many successes meet a job's dependency rule, or 0 if the fast path cannot handle the job.

    `head` is the fixed-size start of the job's Wait row (its rule and upstreams), and `wait_bytes` is that row's
    length. `by_tick` is true if the caller handles recurring jobs, and false if one-offs. The result is 0 if the job is
    of the other kind, mixes recurring and one-off upstreams, or has a recurring upstream that will not run again.
    It is also 0 for an error step, which no success starts.
    """
    wait = Wait.unpack(head.ljust(wait_bytes))
    if wait.recurring != by_tick or wait.gone or (by_tick and wait.once) or wait.rule == Rule.ANY_FAILED:
        return 0
    return (
        1 if evaluate_rule(Rule(wait.rule), wait.total, succeeded=1, failed=0, skipped=0) is Verdict.MET else wait.total
    )


def _load_counts(context: ApplyContext, targets: dict[bytes, _Target], successes: Sequence[_Success]) -> None:
    """Loads the existing instance rows into `targets`, and removes the targets that need instances.py.

    Those are instances that no longer wait for upstreams, are old enough to be listed by kept_instances.py, have
    counted a failure or a skip, or have already counted one of these upstreams.
    """
    writer, table = context.writer, context.tables.waits
    begun: dict[bytes, bytes] = {}
    for key, value in writer.get_many(table, [one.key for one in targets.values()]):
        packed_job, counts = key[: keys.ID_BYTES], Instance.unpack(value)
        if counts.state != _OPEN or counts.failed or counts.skipped or counts.place:
            del targets[packed_job]
        else:
            targets[packed_job].counts, begun[packed_job] = counts, key
    if begun:
        outcomes = [
            begun[packed_job] + keys.pack_id(work.job)
            for work, downstreams in successes
            for packed_job in downstreams
            if packed_job in begun
        ]
        for key, _ in writer.get_many(table, outcomes):
            targets.pop(key[: keys.ID_BYTES], None)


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
            is_unusual = (
                wait.once or counts.place or (counts.skipped and context.level >= levels.SKIPS_REACH_DOWNSTREAMS)
            )
            if counts.execution == work.execution and counts.ended == wait.total and not is_unusual:
                gone += [key, *[key + upstream for upstream in id_columns.split_ids(wait.upstreams)]]
                closed.append(packed_job)
                continue
        left.append(work)
    writer.delete_many(table, gone)
    kept = _kept(context, closed)
    for packed_job in closed:
        kept[packed_job].count -= 1
    put_waits(context, {packed_job + keys.LAST_ID: bound.pack() for packed_job, bound in kept.items()})
    return left, len(gone)


def _kept(context: ApplyContext, packed_jobs: Sequence[bytes]) -> dict[bytes, Kept]:
    found = context.writer.get_many(context.tables.waits, [packed_job + keys.LAST_ID for packed_job in packed_jobs])
    known = {key[: keys.ID_BYTES]: Kept.unpack(value) for key, value in found}
    return {packed_job: known.get(packed_job) or Kept() for packed_job in packed_jobs}


def put_waits(context: ApplyContext, values: dict[bytes, bytes]) -> None:
    in_order = sorted(values)
    context.writer.put_many(context.tables.waits, in_order, [values[key] for key in in_order])
