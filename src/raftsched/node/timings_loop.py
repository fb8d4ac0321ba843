"""The background loop that proposes the wait times and run times of executions, as this node has measured them.

The state machine adds them to the replicated history of each queue and handler, a time series for charts.
"""

from itertools import count

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.record_timings import MAX_HANDLERS, MAX_QUEUES
from raftsched.state.machine import Machine
from raftsched.store.queues.history_rows import bucket_of

# The interval between proposals. The engine is polled at least once a second anyway, so this loop adds no wake-ups.
EVERY_S = 5.0
# While more handlers have measurements than fit into a command, further commands follow at this interval. That bounds
# the log traffic and the work of the replicas, however many handlers there are.
BACKLOG_EVERY_S = 1.0
# The timeout outlasts an election. After it the times are dropped. The history's counts of executions stay correct,
# because the state machine keeps those itself.
_TIMEOUT_S = 60.0
# Merging a handler's cells into its row costs about as much as this many operations.
_OPS_PER_HANDLER = 10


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
        # The earliest times of the next proposals for queues, and for handlers.
        self._queues_s = self._handlers_s = 0.0

    def poll(self, now_s: float, *, is_draining: bool) -> None:
        """Proposes the new measurements if the interval has passed, or at once during a graceful stop."""
        if not self._timings or (now_s < self._handlers_s and not is_draining):
            return
        records = []
        if now_s >= self._queues_s or is_draining:
            self._queues_s = now_s + EVERY_S
            records = self._take_queues()
        now_ms = self._machine.now_ms
        if self._timings.handlers:
            records = records or [command_pb2.RecordTimings(bucket_ms=bucket_of(now_ms))]
            records[-1].by_handler.extend(self._timings.handlers.take(MAX_HANDLERS, now_ms))
        self._handlers_s = now_s + BACKLOG_EVERY_S if self._timings.handlers else self._queues_s
        for record in records:
            record.batch = next(self._batches)
            ops = len(record.queues) + _OPS_PER_HANDLER * len(record.by_handler)
            self._submit(command_pb2.Command(record_timings=record), ops, lambda _result: None, timeout_s=_TIMEOUT_S)

    def _take_queues(self) -> list[command_pb2.RecordTimings]:
        records = []
        for bucket_ms, by_queue in self._timings.take().items():
            names = list(by_queue)
            for start in range(0, len(names), MAX_QUEUES):
                queues = names[start : start + MAX_QUEUES]
                figures = [by_queue[name].pack() for name in queues]
                records.append(command_pb2.RecordTimings(bucket_ms=bucket_ms, queues=queues, figures=figures))
        return records
