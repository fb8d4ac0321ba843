"""Counts job events, such as leases, outcomes and skips, in the node's in-memory metrics.

Every node applies every command, but only the node that proposed a command counts its events. The sum over all nodes is
therefore the cluster's total.
"""

from collections import defaultdict
from collections.abc import Iterable
from operator import attrgetter

import numpy as np

from raftsched.model.meters import OTHER
from raftsched.model.sums import sums
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.store import arrays, id_columns, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.store.records.feed_rows import Source
from raftsched.v1 import execution_pb2

_OUTCOMES = {status: status.name.lower() for status in ExecutionState}
_FAILURES = ("failed", "timed_out")
# Times and durations of 250 years fit into this many bits with their sign.
_VALUE_BITS = 44


def leased(context: ApplyContext, taken: ExecutionBatch) -> None:
    """Measures the start delay of executions that are leased for the first time.

    Pass their records from before the lease.
    """
    fresh = taken.where(taken.records["token"] == 0)
    columns = context.catalog.columns(fresh["profile"])
    metrics, now_ms, by_queue = context.job_metrics, context.now_ms, defaultdict[str, list[int]](list)
    for source, waits_ms in _sorted_by_source(columns, np.maximum(now_ms - _due_ms(fresh, columns), 0)):
        metrics.timings.handlers.waited(source, now_ms, waits_ms)
        by_queue[source.queue] += waits_ms
    for queue, waits_ms in by_queue.items():
        waits_ms.sort()
        metrics.start_delays.of((queue,), now_ms).observe_sorted_ms(waits_ms, total_ms := sum(waits_ms))
        metrics.timings.waits.observe(queue, now_ms, waits_ms, total_ms)


def _due_ms(fresh: ExecutionBatch, columns: ProfileColumns) -> Ints:
    """Returns the time at which each execution was due.

    An execution that its job's schedule did not fire, such as a trigger, a replay or a run of a dependent job, counts
    as due when it fired.
    """
    due_ms = fresh["scheduled_for_ms"]
    if any(map(attrgetter("jitter_ms"), columns.counts)):
        each = zip(columns.settings(), fresh["job"].tolist(), due_ms.tolist(), strict=True)
        due_ms = arrays.ints([profile.due_ms(job, tick_ms) for profile, job, tick_ms in each])
    causes = fresh.causes
    if True not in (causes != 0).tobytes() and not any(map(attrgetter("depends"), columns.counts)):
        return due_ms
    return np.where(causes | columns.each(lambda traits: traits.depends), fresh["fired_ms"], due_ms)


def _sorted_by_source(columns: ProfileColumns, values_ms: Ints) -> list[tuple[Source, list[int]]]:
    """Returns the source of each of the distinct traits, with the values of its executions in ascending order.

    *Traits* are the job settings that many executions share, such as the queue (state/memory/profile_columns.py).
    """
    if len(values_ms) > 1:
        # One sort serves all traits. A value beyond the limits keeps its sign, and stays implausibly large.
        half = 1 << _VALUE_BITS - 1
        combined = (columns.positions() << _VALUE_BITS | half) + np.minimum(np.maximum(values_ms, -half), half - 1)
        combined.sort()
        values_ms = (combined & 2 * half - 1) - half
    listed, start = values_ms.tolist(), 0
    return [(traits.source, listed[start : (start := start + count)]) for traits, count in columns.counts.items()]


def succeeded(context: ApplyContext, ended: ExecutionBatch) -> None:
    if context.is_own:
        _runs_ended(context, ended, "succeeded", ended["started_ms"])


def attempts_ended(context: ApplyContext, ended: ExecutionBatch, outcome: int) -> None:
    """Counts failed attempts. `outcome` is a value of raftsched.v1.AttemptOutcome."""
    if context.is_own:
        word = execution_pb2.AttemptOutcome.Name(outcome).removeprefix("ATTEMPT_OUTCOME_").lower()
        _runs_ended(context, ended, word, np.where(ended["started_ms"], ended["started_ms"], ended["leased_ms"]))


def _runs_ended(context: ApplyContext, ended: ExecutionBatch, outcome: str, started_ms: Ints) -> None:
    columns = context.catalog.columns(ended["profile"])
    _finished(context, outcome, _sorted_by_source(columns, ended["ended_ms"] - started_ms))


def attempt_ended(context: ApplyContext, execution_row: bytes, outcome: int, started_ms: int, ended_ms: int) -> None:
    """Counts one unsuccessful attempt. `outcome` is a value of raftsched.v1.AttemptOutcome."""
    if not context.is_own:
        return
    profile_key = execution_row[rows.EXECUTION_PROFILE]
    if outcome == execution_pb2.ATTEMPT_OUTCOME_LEASE_LOST:
        context.job_metrics.leases_lost.of((_namespace(context, profile_key),), context.now_ms).add()
        return
    word = execution_pb2.AttemptOutcome.Name(outcome).removeprefix("ATTEMPT_OUTCOME_").lower()
    started_ms = started_ms or rows.number_at(execution_row, rows.EXECUTION_LEASED_MS)
    _finished(context, word, [(context.catalog.profile(profile_key).source, [ended_ms - started_ms])])


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    if context.is_own and not ended.are_skipped:
        counts = sums([traits.source.namespace for traits in ended.traits], ended.traits.values())
        for namespace, count in counts.items():
            context.job_metrics.occurrences.of((namespace, _OUTCOMES[status], ""), context.now_ms).add(count)


def skipped(context: ApplyContext, packed_job: bytes, reason: int, count: int) -> None:
    if context.is_own and (job_row := job_table.get(context.writer, packed_job)):
        word = execution_pb2.SkipReason.Name(reason).removeprefix("SKIP_REASON_").lower()
        labels = _namespace(context, job_row[rows.JOB_PROFILE]), "skipped", word
        context.job_metrics.occurrences.of(labels, context.now_ms).add(count)


def stale(context: ApplyContext, execution_ids: Iterable[int]) -> None:
    """Counts reports that arrived under a stale fencing token, by namespace.

    The namespace of a deleted execution is unknown, so its reports count under the catch-all label value OTHER.
    """
    if context.is_own and (wanted := sorted(set(execution_ids))):
        found, _ = context.executions.find(arrays.unpack(id_columns.pack_ids(wanted)))
        for traits, count in context.catalog.columns(found["profile"]).counts.items():
            context.job_metrics.stale_results.of((traits.source.namespace,), context.now_ms).add(count)
        if gone := len(wanted) - len(found):
            context.job_metrics.stale_results.of((OTHER,), context.now_ms).add(gone)


def _finished(context: ApplyContext, outcome: str, runs: Iterable[tuple[Source, list[int]]]) -> None:
    """Counts attempts, given their ascending run times by source."""
    metrics, now_ms, is_failure = context.job_metrics, context.now_ms, outcome in _FAILURES
    implausible_ms = now_ms // 2
    for source, known_ms in runs:
        labels, count = (source.handler, source.queue, outcome), len(known_ms)
        metrics.finished.of(labels, now_ms).add(count)
        # A worker that reports no start time sends 0, so the attempt seems to have run since 1970. A duration of half
        # the time since 1970 or more is therefore not recorded.
        if known_ms[0] < 0 or known_ms[-1] >= implausible_ms:
            known_ms[:] = [one for one in known_ms if 0 <= one < implausible_ms]
        total_ms = sum(known_ms)
        if known_ms:
            metrics.durations.of(labels, now_ms).observe_sorted_ms(known_ms, total_ms)
            metrics.timings.durations.observe(source.queue, now_ms, known_ms, total_ms)
        metrics.timings.handlers.ran(source, now_ms, count, known_ms, total_ms, failed=is_failure)


def _namespace(context: ApplyContext, profile_key: bytes) -> str:
    return context.catalog.profile(profile_key).message.namespace
