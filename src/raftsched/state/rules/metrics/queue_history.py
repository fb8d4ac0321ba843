"""Stores each queue's throughput and latency over time, in fixed time buckets.

Successes and failures are exact: every node counts them identically, with one write per queue and commit. Measuring
how long executions waited and ran costs work per execution, so only the node that proposed the lease or the worker's
report does it. That node later replicates its measurements with the RecordTimings command.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow


def count_outcomes(context: ApplyContext) -> None:
    """Adds the entry's successes and failures to the current time bucket. Call at the end of an entry."""
    for queue, counts in context.queues.outcomes.items():
        context.history.count(context.now_ms, queue, counts[Flow.SUCCEEDED], counts[Flow.FAILED])
    context.queues.outcomes.clear()
