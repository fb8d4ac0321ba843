"""Counts job events, such as leases, outcomes and skips, in the node's in-memory metrics.

Every node applies every command, but only the node that proposed a command counts its events. The sum over all nodes is
therefore the cluster's total.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, cycle, islice
from operator import sub

from raftsched.model.meters import OTHER
from raftsched.model.sums import sums
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.memory.profile_columns import Traits
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.groups import Group
from raftsched.store.records.feed_rows import Source
from raftsched.v1 import execution_pb2


def leased(context: ApplyContext, taken: Sequence[Group]) -> None:
    """Measures the start delay of executions that are leased for the first time.

    Pass their rows from before the lease.
    """
    fresh = [part for one in taken for part in one.never_leased()]
    for (queue, due_ms), count in _due_times(context, fresh).items():
        wait_ms = max(0, context.now_ms - due_ms)
        context.job_metrics.start_delays.of((queue,), context.now_ms).observe(wait_ms / 1000, count)
        context.job_metrics.timings.waits.observe(queue, context.now_ms, wait_ms, count)


def _due_times(context: ApplyContext, fresh: Sequence[Group]) -> Mapping[tuple[str, int], int]:
    """Counts executions by their queue and the time at which they were due.

    An execution that its job's schedule did not fire, such as a trigger, a replay or a run of a dependent job, counts
    as due when it fired.
    """
    catalog, heads = context.catalog, b"".join([one.heads for one in fresh])
    found = catalog.traits(groups.count_by_profile(fresh))
    if not any(traits.jitter_ms or traits.depends for traits in found) and not any(groups.causes(fresh)):
        times_ms, counts = groups.scheduled_times_ms(heads), groups.head_counts(fresh)
        if len(queues := {traits.source.queue for traits in found}) == 1:
            return {(queue, due_ms): count for queue in queues for due_ms, count in sums(times_ms, counts).items()}
        each_queue = [traits.source.queue for traits in catalog.traits_of(groups.profile_ids(heads))]
        return sums(list(zip(each_queue, times_ms, strict=True)), counts)
    heads = groups.head_column(fresh)
    each = zip(
        catalog.by_id(groups.profile_ids(heads)),
        id_columns.unpack_ids(groups.jobs(fresh)),
        groups.causes(fresh),
        groups.scheduled_times_ms(heads),
        chain.from_iterable([one.fired_times_ms() for one in fresh]),
        strict=True,
    )
    return Counter(
        (profile.source.queue, fired_ms if cause or profile.depends else profile.due_ms(job, scheduled_for_ms))
        for profile, job, cause, scheduled_for_ms, fired_ms in each
    )


def succeeded(context: ApplyContext, ended: Sequence[Group]) -> None:
    _runs_ended(context, ended, "succeeded", 0)


def attempts_ended(context: ApplyContext, ended: Sequence[Group], outcome: int) -> None:
    """Counts the failed attempts of many executions of one lease."""
    word = execution_pb2.AttemptOutcome.Name(outcome).removeprefix("ATTEMPT_OUTCOME_").lower()
    _runs_ended(context, ended, word, keys.unpack_id(ended[0].state[columns.LEASED_MS]))


def _runs_ended(context: ApplyContext, ended: Sequence[Group], outcome: str, default_start_ms: int) -> None:
    if not context.is_own:
        return
    found = context.catalog.traits(groups.count_by_profile(ended))
    lengths_ms: Counter[tuple[Traits, int]] = Counter()
    for one in ended:
        each = context.catalog.traits_of(groups.profile_ids(one.head_column)) if len(found) > 1 else [*found]
        times_ms = id_columns.unpack_ids(one.times)
        starts_ms: Sequence[int] = times_ms[columns.STARTS]
        if default_start_ms:
            starts_ms = [start_ms or default_start_ms for start_ms in starts_ms]
        runs_ms = list(map(sub, times_ms[columns.ENDS], starts_ms))
        if len(each) == 1 and runs_ms.count(runs_ms[0]) == len(runs_ms):
            lengths_ms[each[0], runs_ms[0]] += one.count
        else:
            lengths_ms.update(islice(zip(cycle(each), cycle(runs_ms)), one.count))
    for (traits, length_ms), count in lengths_ms.items():
        _finished(context, traits.source, outcome, length_ms, count)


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
    _finished(context, context.catalog.profile(profile_key).source, word, ended_ms - started_ms, 1)


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    if context.is_own and not ended.are_skipped:
        outcome = status.name.lower()
        for traits, count in context.catalog.traits(ended.profile_counts).items():
            context.job_metrics.occurrences.of((traits.source.namespace, outcome, ""), context.now_ms).add(count)


def skipped(context: ApplyContext, job_key: bytes, reason: int, count: int) -> None:
    if context.is_own and (job_row := context.writer.get(context.tables.jobs, job_key)):
        word = execution_pb2.SkipReason.Name(reason).removeprefix("SKIP_REASON_").lower()
        labels = _namespace(context, job_row[rows.JOB_PROFILE]), "skipped", word
        context.job_metrics.occurrences.of(labels, context.now_ms).add(count)


def stale(context: ApplyContext, execution_ids: Iterable[int]) -> None:
    """Counts reports that arrived under a stale fencing token, by namespace.

    The namespace of a deleted execution is unknown, so its reports count under the catch-all label value OTHER.
    """
    if context.is_own and (wanted := sorted(set(execution_ids))):
        found = context.executions.find(columns.ranges(wanted))
        for traits, count in context.catalog.traits(groups.count_by_profile(found)).items():
            context.job_metrics.stale_results.of((traits.source.namespace,), context.now_ms).add(count)
        if gone := len(wanted) - groups.count(found):
            context.job_metrics.stale_results.of((OTHER,), context.now_ms).add(gone)


def _finished(context: ApplyContext, source: Source, outcome: str, length_ms: int, count: int) -> None:
    labels = source.handler, source.queue, outcome
    context.job_metrics.finished.of(labels, context.now_ms).add(count)
    # A worker that reports no start time sends 0, so the attempt seems to have run since 1970. A duration of half the
    # time since 1970 or more is therefore not recorded.
    if 0 <= length_ms < context.now_ms // 2:
        context.job_metrics.durations.of(labels, context.now_ms).observe(length_ms / 1000, count)
        context.job_metrics.timings.durations.observe(source.queue, context.now_ms, length_ms, count)


def _namespace(context: ApplyContext, profile_key: bytes) -> str:
    return context.catalog.profile(profile_key).message.namespace
