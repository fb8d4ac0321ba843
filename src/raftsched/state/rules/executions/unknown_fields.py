"""Limits how long an execution waits for a worker that knows all the fields of its payload: rule W65.

A *refusal* is the snooze by which a worker leaves such an execution to newer code. The wait counts from the first of
consecutive refusals, because a backlog, a replay or a flow's wake can bring an execution to a worker long after its
scheduled time. The attempts table keeps only the first and the latest of these refusals.
"""

from dataclasses import replace
from itertools import takewhile

from raftsched.model import levels
from raftsched.model.retry import UNKNOWN_FIELD_CLASS
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.failures import Failure
from raftsched.store import keys
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.attempt_rows import AttemptRow
from raftsched.v1 import execution_pb2

_LONGEST_WAIT_MS = 3_600_000
_LONGEST_SNOOZE_MS = 60_000


def limits_wait(context: ApplyContext, snooze: Failure) -> bool:
    """Whether `on_refusal` applies to this snooze."""
    return UNKNOWN_FIELD_CLASS in snooze.classes and context.level >= levels.UNKNOWN_FIELD_WAITS


def on_refusal(context: ApplyContext, execution: int, reported: Failure) -> Failure:
    """Returns the refusal with a delay that grows with the wait, or as a permanent failure once the wait is over.

    The caller records it as the execution's next attempt.
    """
    earlier = list(takewhile(_is_refusal, shared_attempts.newest_first(context.writer, execution)))
    for attempt in earlier[:-1]:
        for table in (context.tables.attempts, context.tables.outputs):
            context.writer.delete(table, keys.attempt(keys.pack_id(execution), attempt.token))
    waited_ms = context.now_ms - earlier[-1].leased_ms if earlier else 0
    if waited_ms >= _LONGEST_WAIT_MS:
        return replace(reported, permanent=True, retry_after_ms=0)
    return replace(reported, retry_after_ms=max(reported.retry_after_ms, min(waited_ms // 10, _LONGEST_SNOOZE_MS)))


def _is_refusal(attempt: AttemptRow) -> bool:
    return attempt.outcome == execution_pb2.ATTEMPT_OUTCOME_SNOOZED and attempt.error_class == UNKNOWN_FIELD_CLASS
