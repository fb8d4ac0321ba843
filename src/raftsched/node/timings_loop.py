"""Proposes the waits and durations that this node has measured, for the history of queues."""

from itertools import count

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.record_timings import MAX_QUEUES
from raftsched.state.machine import Machine

# The engine steps at least once a second, so the pump adds no wake-ups. Without measurements it proposes nothing.
EVERY_S = 5.0
# Outlasts an election. After that the measurements are given up: the counts of the history do not depend on them.
_TIMEOUT_S = 60.0


class TimingsLoop:
    """Stepped on every node. `first_batch` must be far from the batches of other nodes and earlier lives."""

    def __init__(self, machine: Machine, submit: Submit, first_batch: int) -> None:
        self._machine = machine
        self._timings = machine.tally.timings
        self._submit = submit
        self._batches = count(first_batch)
        self._not_before_s = 0.0

    def step(self, now_s: float, *, is_draining: bool) -> None:
        """A node that is about to stop does not wait."""
        if not self._timings or (now_s < self._not_before_s and not is_draining):
            return
        self._not_before_s = now_s + EVERY_S
        steps = self._timings.take()
        if self._machine.level < levels.LEVEL_3:
            return
        for step_ms, by_queue in steps.items():
            names = list(by_queue)
            for start in range(0, len(names), MAX_QUEUES):
                queues = names[start : start + MAX_QUEUES]
                record = command_pb2.RecordTimings(
                    batch=next(self._batches),
                    step_ms=step_ms,
                    queues=queues,
                    figures=[by_queue[name].pack() for name in queues],
                )
                command = command_pb2.Command(record_timings=record)
                self._submit(command, len(queues), lambda _result: None, timeout_s=_TIMEOUT_S)
