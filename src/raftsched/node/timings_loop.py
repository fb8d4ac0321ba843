"""The background loop that proposes the wait times and run times of executions, as this node has measured them.

The state machine adds them to each queue's replicated history, a time series for charts, which needs cluster level 3.
"""

from itertools import count

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.record_timings import MAX_QUEUES
from raftsched.state.machine import Machine

# The interval between proposals. The engine is polled at least once a second anyway, so this loop adds no wake-ups.
EVERY_S = 5.0
# The timeout outlasts an election. After it the times are dropped. The history's counts of executions stay correct,
# because the state machine keeps those itself.
_TIMEOUT_S = 60.0


class TimingsLoop:
    """The engine polls this loop on every node.

    Commands are numbered from `first_batch`, and the state machine ignores a repeated number as a duplicate. So
    `first_batch` must be far from the numbers of other nodes and of earlier processes.
    """

    def __init__(self, machine: Machine, submit: Submit, first_batch: int) -> None:
        self._machine = machine
        self._timings = machine.job_metrics.timings
        self._submit = submit
        self._batches = count(first_batch)
        self._not_before_s = 0.0

    def poll(self, now_s: float, *, is_draining: bool) -> None:
        """Proposes the new measurements if the interval has passed, or at once during a graceful stop."""
        if not self._timings or (now_s < self._not_before_s and not is_draining):
            return
        self._not_before_s = now_s + EVERY_S
        buckets = self._timings.take()
        if self._machine.level < levels.QUEUE_HISTORY:
            return
        for bucket_ms, by_queue in buckets.items():
            names = list(by_queue)
            for start in range(0, len(names), MAX_QUEUES):
                queues = names[start : start + MAX_QUEUES]
                record = command_pb2.RecordTimings(
                    batch=next(self._batches),
                    bucket_ms=bucket_ms,
                    queues=queues,
                    figures=[by_queue[name].pack() for name in queues],
                )
                command = command_pb2.Command(record_timings=record)
                self._submit(command, len(queues), lambda _result: None, timeout_s=_TIMEOUT_S)
