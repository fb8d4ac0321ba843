"""Fails many executions of one lease at once, at levels 2 and 3. The result must be that of `failures.fail`.

Executions with consecutive ids and the same backoff stay in one segment (a run of executions stored as columns), so
leasing them again is as cheap as their first lease.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import compress
from operator import add

from raftsched.internal.v1 import command_pb2
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.run_times import bounded_column
from raftsched.state.rules.executions import attempts, completions, failures, lease_blocks, run_times
from raftsched.state.rules.executions.transitions import DEAD_LETTER, FAIL
from raftsched.state.rules.metrics import event_counters
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import columns, due_rows, groups
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.executions import is_kept_in_columns
from raftsched.store.earlier.groups import Group, RowGroup
from raftsched.store.earlier.migration import groups_of
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS, AttemptRow
from raftsched.store.executions.similar_texts import Texts
from raftsched.store.id_columns import picked

# Sentinels for the time of the next attempt: there is no retry; the retry would exceed `max_elapsed`; the time differs
# between executions because of jitter.
_NEVER, _TOO_LATE, _VARIES = -1, -2, -3


def fail_block(context: ApplyContext, block: command_pb2.FailedBlock) -> list[int]:
    """Fails the failure block's executions that the fast path can handle.

    Returns the positions, within the block, of the executions that the caller must pass to failures.py: those with a
    stale token, and rare cases such as a pending cancel request.
    """
    asked = id_columns.unpack_ids(block.executions)
    leased = _leased(context, block, asked)
    failed = list(_failed(context, block, asked, leased)) if leased else []
    if failed:
        _write(context, failed, block.error_classes)
    if groups.count(failed) == len(asked):
        return []
    done = set(id_columns.unpack_ids(groups.ids(failed)))
    return [at for at, execution in enumerate(asked) if execution not in done]


def _leased(context: ApplyContext, block: command_pb2.FailedBlock, asked: Sequence[int]) -> list[Group]:
    """Returns the executions that are leased under the failure block's token, in groups that are stored together.

    Omits a group if a cancel was requested for any of its executions. Returns nothing if the worker lacked the handler.
    """
    if HANDLER_MISSING_CLASS in block.error_classes:
        return []
    token = keys.pack_id(block.token)
    return [
        one
        for stored in groups_of(context.executions).gather(asked)
        for one in (columns.within_chunks([stored]) if isinstance(stored, Segment) else stored.by_lease())
        if one.state[columns.TOKEN] == token
        and one.status in FAIL
        and not any(cause & rows.CANCEL_REQUESTED for cause in set(groups.causes([one])))
    ]


def _failed(
    context: ApplyContext, block: command_pb2.FailedBlock, asked: Sequence[int], leased: Sequence[Group]
) -> Iterator[Group]:
    """Yields the executions in their state after the failure. Omits those that need failures.py."""
    leased_ms = keys.unpack_id(leased[0].state[columns.LEASED_MS])
    times = bounded_column(context, leased_ms, id_columns.interleave(block.started_ms, block.ended_ms))
    if run_times.is_reported_late(context, min(id_columns.unpack_ids(times)[columns.ENDS])):
        return
    errors, policy = Texts(block.errors), _Policy(context, block)
    segments = [group for group in leased if isinstance(group, Segment)]
    for row_group in [group for group in leased if isinstance(group, RowGroup)]:
        # The rows that get a retry stay in one group. Each of the others is handled below, as a segment of its own.
        retry_fields = policy.packed_retry_fields(row_group, leased_ms)
        without_retry = [at for at, fields in enumerate(retry_fields) if not fields]
        segments += [columns.of_row(row_group.ids[at], row_group.rows()[at]) for at in without_retry]
        if any(retry_fields):
            retried = row_group.some(list(compress(range(row_group.count), retry_fields)))
            positions_in_report = [bisect_left(asked, execution) for execution in retried.ids]
            starts_and_ends = picked(id_columns.split(times, columns.TIMES_BYTES), positions_in_report)
            tails = map(add, filter(None, retry_fields), map(errors.text, positions_in_report))
            yield retried.failed(FAIL[row_group.status], starts_and_ends, tails)
    for segment in sorted(segments, key=columns.first):
        first_began_ms = segment.first_began_ms or leased_ms
        for part, retry_ms in policy.by_retry_time(segment, first_began_ms):
            if retry_ms == _TOO_LATE:
                continue
            next_states, changed_ms = (DEAD_LETTER, context.now_ms) if retry_ms == _NEVER else (FAIL, retry_ms)
            # The part's ids are consecutive, and so are their positions in the report.
            start = bisect_left(asked, part.first)
            stop = start + part.count
            yield part.failed(
                next_states[part.status],
                times[start * columns.TIMES_BYTES : stop * columns.TIMES_BYTES],
                rows.EXECUTION_EXTRA.pack(changed_ms, 0, first_began_ms) + errors.part(start, stop),
                clears_suspicion=retry_ms != _NEVER,
            )


class _Policy:
    """Computes the retry times for one FailedBlock (a worker's report of many failures), and caches them by profile."""

    def __init__(self, context: ApplyContext, block: command_pb2.FailedBlock) -> None:
        self._context = context
        self._failure = failures.Failure(0, 0, "", block.permanent, tuple(block.error_classes), block.retry_after_ms)
        self._known: dict[tuple[bytes, int, int], int] = {}

    def by_retry_time(self, segment: Segment, first_began_ms: int) -> Iterator[tuple[Segment, int]]:
        """Yields (segment, retry time): once if all executions have the same time, otherwise per execution."""
        failed = segment.failures + 1
        retry_ms, *others = {self._shared_ms(key, failed, first_began_ms) for key in set(segment.profile_keys())}
        # Each dead letter gets a separate row, because dead letters are replayed and discarded individually.
        if not others and retry_ms not in (_NEVER, _VARIES):
            yield segment, retry_ms
            return
        for execution in range(segment.first, segment.end):
            one = segment.part(execution, execution + 1)
            (profile_key,) = one.profile_keys()
            yield one, self._retry_ms(profile_key, failed, first_began_ms, execution)

    def packed_retry_fields(self, group: RowGroup, leased_ms: int) -> list[bytes]:
        """Returns, for each execution, the packed fields that precede the error text in its new row (EXECUTION_EXTRA).

        They include the time of its retry and that of its first attempt. The item is empty for an execution that gets
        no retry.
        """
        fields = []
        for execution, row, before in zip(group.ids, group.rows(), group.failure_counts(), strict=True):
            began_ms = rows.number_at(row, rows.EXECUTION_FIRST_BEGAN_MS) or leased_ms
            retry_ms = self._retry_ms(row[rows.EXECUTION_PROFILE], before + 1, began_ms, execution)
            fields.append(rows.EXECUTION_EXTRA.pack(retry_ms, 0, began_ms) if retry_ms >= 0 else b"")
        return fields

    def _shared_ms(self, profile_key: bytes, failed: int, first_began_ms: int) -> int:
        case = profile_key, failed, first_began_ms
        if case not in self._known:
            has_jitter = self._context.catalog.profile(profile_key).message.backoff_jitter > 0
            varies = has_jitter and not self._failure.retry_after_ms
            self._known[case] = _VARIES if varies else self._retry_ms(*case, execution=0)
        return self._known[case]

    def _retry_ms(self, profile_key: bytes, failed: int, first_began_ms: int, execution: int) -> int:
        profile = self._context.catalog.profile(profile_key)
        if failures.is_last(profile, failed, self._failure):
            return _NEVER
        retry_ms = self._context.now_ms + failures.delay_ms(profile, execution, failed, self._failure)
        return _TOO_LATE if failures.is_too_late(profile, first_began_ms, retry_ms) else retry_ms


def _write(context: ApplyContext, failed: Sequence[Group], classes: Sequence[str]) -> None:
    batch, outcome = groups.as_batch(failed), failures.outcome_of(classes)
    lease_blocks.remove(context, failed[0].state[columns.LEASE], groups.ids(failed))
    context.queues.count_block(Flow.FAILED, context.catalog.columns(batch["profile"]).counts)
    event_counters.attempts_ended(context, batch, outcome)
    worker = attempts.worker_of(context, batch.first("session"))
    _record_attempts(context, failed, AttemptRow(0, outcome, 0, 0, 0, worker, classes[0] if classes else "", ""))
    groups_of(context.executions).put_groups(failed, ended_by_ms=context.now_ms)
    due_rows.put_retries(context.writer, [one for one in failed if one.status != ExecutionState.DEAD_LETTER])
    dead = groups.segments([one for one in failed if one.status == ExecutionState.DEAD_LETTER])
    for one in dead:
        failures.list_dead_letter(context, context.catalog.profile(*one.profile_keys()).namespace, one.first)
    if dead:
        completions.ended(context, groups.as_batch(dead), ExecutionState.DEAD_LETTER)


def _record_attempts(context: ApplyContext, failed: Sequence[Group], common: AttemptRow) -> None:
    shared = []
    for one in failed:
        if isinstance(one, Segment) and is_kept_in_columns(one) and one.failures <= MAX_ATTEMPTS:
            shared.append(one)
        else:
            attempts.record_each(context, one.items(), common)
    if shared:
        shared_attempts.add_segments(context.writer, common, shared)
