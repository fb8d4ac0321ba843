"""Moves a message that its application has requeued to the back of its queue.

A queue is ordered by execution id, so the message needs a new execution. It takes two leases:

1. The lease that has run the task snoozes its execution, and reports PAUSED as its progress. The pause doubles with
   each requeue, so that a task that requeues itself for ever does not keep the cluster busy.
2. The next lease does not run the task. It triggers the job, with the count of requeues in the payload, and hands
   over to that execution, so that the run counts as a failure without becoming a dead letter.

Both steps may be repeated after a crash.
"""

import logging
import re

from raftsched.celery.protocol import REQUEUES_FIELD, End, Outcome
from raftsched.client import Client, Context, RaftschedError

logger = logging.getLogger(__name__)

PAUSED = "requeued: goes to the back of its queue after a pause"
_REJECT_CLASS = "celery.exceptions.Reject"
_FIRST_PAUSE_MS, _MOST_DOUBLINGS = 50, 7
_COUNT = re.compile(rb'\s*\{(?:\s*"%b":\s*(\d{1,9}),)?' % REQUEUES_FIELD.encode())


def pause_ms(payload: bytes) -> int:
    count, _ = _split(payload)
    return _FIRST_PAUSE_MS << min(count, _MOST_DOUBLINGS)


async def move_to_back(client: Client, context: Context, payload: bytes) -> Outcome | None:
    """Returns the outcome of the second lease, or None if the cluster refuses, so that the task must run in place."""
    count, rest = _split(payload)
    try:
        triggered = await client.trigger(
            context.job_id,
            payload=b'{"%b":%d,%b' % (REQUEUES_FIELD.encode(), count + 1, rest),
            content_type=context.content_type,
            ignore_overlap=True,
            request_id=f"celery/requeue/{context.execution_id}",
        )
    except RaftschedError as error:
        if error.retryable:
            # The trigger may have been applied, so the next lease repeats it.
            return Outcome(End.POSTPONED, f"the requeue has to wait: {error}")
        logger.warning("the requeued execution %d keeps its place in the queue: %s", context.execution_id, error)
        return None
    return Outcome(
        End.HANDED_OVER, f"{_REJECT_CLASS}: requeued as the execution {triggered.execution_id}", (_REJECT_CLASS,)
    )


def _split(payload: bytes) -> tuple[int, bytes]:
    """Returns the count of requeues, and the payload from its next field on."""
    found = _COUNT.match(payload)
    return (int(found[1] or 0), payload[found.end() :]) if found else (0, payload)
