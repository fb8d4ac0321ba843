"""Counts events for the metrics. Only the node that proposed a command counts its events, so nodes add up."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from raftsched.model.meters import OTHER
from raftsched.model.sums import sums
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.store import execution_columns as columns
from raftsched.store import keys, rows
from raftsched.store.execution_columns import Segment
from raftsched.store.feed_rows import Source
from raftsched.v1 import execution_pb2


def leased(context: ApplyContext, taken: Sequence[Segment]) -> None:
    """Call with the executions as they were before the lease. Only a first lease has a start delay."""
    fresh = [one for one in taken if not any(one.state[columns.TOKEN])]
    for (queue, due_ms), count in _due_times(context, fresh).items():
        context.tally.start_delays.of((queue,), context.now_ms).observe(max(0, context.now_ms - due_ms) / 1000, count)


def _due_times(context: ApplyContext, fresh: Sequence[Segment]) -> Mapping[tuple[str, int], int]:
    """Counts executions by their queue and the time at which they were due."""
    found = context.catalog.traits(columns.tally(fresh))
    queues = {traits.source.queue for traits in found}
    is_shifted = any(traits.jitter_ms or traits.depends for traits in found)
    if len(queues) == 1 and not is_shifted and not any(columns.causes(fresh)):
        by_time = sums(columns.scheduled_times_ms(fresh), columns.head_counts(fresh))
        return {(queue, due_ms): count for queue in queues for due_ms, count in by_time.items()}
    due_times: Counter[tuple[str, int]] = Counter()
    for one in fresh:
        # Neighbours with equal heads were due at the same time, apart from their jitter.
        for (scheduled_for_ms, cause, profile_key), job_ids in columns.jobs_by_head(one).items():
            profile = context.catalog.profile(profile_key)
            queue = profile.source.queue
            if cause or profile.depends:
                due_times[queue, one.fired_ms] += len(job_ids)
            else:
                due_times.update((queue, profile.due_ms(job, scheduled_for_ms)) for job in job_ids)
    return due_times


def succeeded(context: ApplyContext, ended: Sequence[Segment]) -> None:
    _runs_ended(context, ended, "succeeded", 0)


def attempts_ended(context: ApplyContext, ended: Sequence[Segment], outcome: int) -> None:
    """Like `attempt_ended`, for executions of one lease that have failed."""
    word = execution_pb2.AttemptOutcome.Name(outcome).removeprefix("ATTEMPT_OUTCOME_").lower()
    _runs_ended(context, ended, word, keys.unpack_id(ended[0].state[columns.LEASED_MS]))


def _runs_ended(context: ApplyContext, ended: Sequence[Segment], outcome: str, default_start_ms: int) -> None:
    if not context.is_own:
        return
    for source, alike in context.feed.by_source(ended).items():
        runs = Counter(keys.split(b"".join([one.times for one in alike]), columns.TIMES_BYTES))
        for one in alike:
            if len(one.times) == columns.TIMES_BYTES:
                runs[one.times] += one.count - 1
        lengths_ms = [
            ended_ms - (started_ms or default_start_ms) for started_ms, ended_ms in map(keys.unpack_pair, runs)
        ]
        for length_ms, count in sums(lengths_ms, runs.values()).items():
            _finished(context, source, outcome, length_ms, count)


def attempt_ended(context: ApplyContext, execution_row: bytes, outcome: int, started_ms: int, ended_ms: int) -> None:
    """`outcome` is a value of raftsched.v1.AttemptOutcome other than success."""
    if not context.is_own:
        return
    profile_key = execution_row[rows.EXECUTION_PROFILE]
    if outcome == execution_pb2.ATTEMPT_OUTCOME_LEASE_LOST:
        context.tally.leases_lost.of((_namespace(context, profile_key),), context.now_ms).add()
        return
    word = execution_pb2.AttemptOutcome.Name(outcome).removeprefix("ATTEMPT_OUTCOME_").lower()
    started_ms = started_ms or rows.number_at(execution_row, rows.EXECUTION_LEASED_MS)
    _finished(context, context.catalog.profile(profile_key).source, word, ended_ms - started_ms, 1)


def follow_ends(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    if context.is_own:
        outcome = status.name.lower()
        for traits, count in context.catalog.traits(ended.tally).items():
            context.tally.occurrences.of((traits.source.namespace, outcome, ""), context.now_ms).add(count)


def skipped(context: ApplyContext, job_key: bytes, reason: int, count: int) -> None:
    if context.is_own and (job_row := context.writer.get(context.tables.jobs, job_key)):
        word = execution_pb2.SkipReason.Name(reason).removeprefix("SKIP_REASON_").lower()
        labels = _namespace(context, job_row[rows.JOB_PROFILE]), "skipped", word
        context.tally.occurrences.of(labels, context.now_ms).add(count)


def stale(context: ApplyContext, execution_ids: Iterable[int]) -> None:
    """Counts results that came under an old token. An execution that is gone has no namespace."""
    if context.is_own and (wanted := sorted(set(execution_ids))):
        found = context.executions.find(columns.runs(wanted))
        for traits, count in context.catalog.traits(columns.tally(found)).items():
            context.tally.stale_results.of((traits.source.namespace,), context.now_ms).add(count)
        if gone := len(wanted) - columns.count(found):
            context.tally.stale_results.of((OTHER,), context.now_ms).add(gone)


def _finished(context: ApplyContext, source: Source, outcome: str, length_ms: int, count: int) -> None:
    labels = source.handler, source.queue, outcome
    context.tally.finished.of(labels, context.now_ms).add(count)
    # A worker that does not tell the start sends 0, so the run seems to have begun in 1970.
    if 0 <= length_ms < context.now_ms // 2:
        context.tally.durations.of(labels, context.now_ms).observe(length_ms / 1000, count)


def _namespace(context: ApplyContext, profile_key: bytes) -> str:
    return context.catalog.profile(profile_key).message.namespace
