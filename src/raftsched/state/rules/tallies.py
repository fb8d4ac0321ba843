"""Counts events for the metrics. Only the node that proposed a command counts its events, so nodes add up."""

from collections import Counter
from collections.abc import Iterable, Sequence
from operator import sub

from raftsched.model.meters import OTHER
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.store import execution_columns as columns
from raftsched.store import keys, rows
from raftsched.store.execution_columns import Segment
from raftsched.v1 import execution_pb2


def leased(context: ApplyContext, taken: Sequence[Segment]) -> None:
    """Call with the executions as they were before the lease. Only a first lease has a start delay."""
    due_times: Counter[tuple[str, int]] = Counter()
    for one in taken:
        if any(one.state[columns.TOKEN]):
            continue
        # Neighbours with equal heads were due at the same time, apart from their jitter.
        for (scheduled_for_ms, cause, profile_key), job_ids in columns.jobs_by_head(one).items():
            profile = context.catalog.profile(profile_key)
            queue = profile.message.queue
            if cause or profile.depends:
                due_times[queue, one.fired_ms] += len(job_ids)
            elif profile.jitter_ms:
                due_times.update((queue, profile.due_ms(job, scheduled_for_ms)) for job in job_ids)
            else:
                due_times[queue, scheduled_for_ms] += len(job_ids)
    for (queue, due_ms), count in due_times.items():
        context.tally.start_delays.of((queue,), context.now_ms).observe(max(0, context.now_ms - due_ms) / 1000, count)


def succeeded(context: ApplyContext, ended: Sequence[Segment]) -> None:
    if not context.is_own:
        return
    runs: Counter[tuple[bytes, int]] = Counter()
    for one in ended:
        times_ms = keys.unpack_ids(one.times)
        lengths_ms = list(map(sub, times_ms[columns.ENDS], times_ms[columns.STARTS]))
        profiles = list(one.profile_keys())
        if len(lengths_ms) == len(profiles) == 1:
            runs[profiles[0], lengths_ms[0]] += one.count
        else:
            runs.update(
                zip(profiles * (one.count // len(profiles)), lengths_ms * (one.count // len(lengths_ms)), strict=True)
            )
    for (profile_key, length_ms), count in runs.items():
        _finished(context, profile_key, "succeeded", length_ms, count)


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
    _finished(context, profile_key, word, ended_ms - started_ms, 1)


def follow_ends(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    if context.is_own:
        outcome = status.name.lower()
        for profile_key, count in ended.tally.items():
            context.tally.occurrences.of((_namespace(context, profile_key), outcome, ""), context.now_ms).add(count)


def skipped(context: ApplyContext, job_key: bytes, reason: int, count: int) -> None:
    if context.is_own and (job_row := context.writer.get(context.tables.jobs, job_key)):
        word = execution_pb2.SkipReason.Name(reason).removeprefix("SKIP_REASON_").lower()
        labels = _namespace(context, job_row[rows.JOB_PROFILE]), "skipped", word
        context.tally.occurrences.of(labels, context.now_ms).add(count)


def stale(context: ApplyContext, execution_ids: Iterable[int]) -> None:
    """Counts results that came under an old token. An execution that is gone has no namespace."""
    if context.is_own and (wanted := sorted(set(execution_ids))):
        found = context.executions.find(columns.runs(wanted))
        for profile_key, count in columns.tally(found).items():
            context.tally.stale_results.of((_namespace(context, profile_key),), context.now_ms).add(count)
        if gone := len(wanted) - columns.count(found):
            context.tally.stale_results.of((OTHER,), context.now_ms).add(gone)


def _finished(context: ApplyContext, profile_key: bytes, outcome: str, length_ms: int, count: int) -> None:
    settings = context.catalog.profile(profile_key).message
    labels = settings.handler, settings.queue, outcome
    context.tally.finished.of(labels, context.now_ms).add(count)
    # A worker that does not tell the start sends 0, so the run seems to have begun in 1970.
    if 0 <= length_ms < context.now_ms // 2:
        context.tally.durations.of(labels, context.now_ms).observe(length_ms / 1000, count)


def _namespace(context: ApplyContext, profile_key: bytes) -> str:
    return context.catalog.profile(profile_key).message.namespace
