"""Runs a worker with real slots against a test node, in simulated time, and records who had the slots."""

from collections import Counter, deque
from typing import Any, NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.store.id_columns import pack_ids
from tests.unit.state.support.machines import QUEUE, Node, ack_command

_STARTED_AFTER_MS = 500


class Work(NamedTuple):
    token: int
    execution: int
    name: str
    run_ms: int


def add_backlog(node: Node, name: str, count: int, run_ms: int, **settings: Any) -> None:
    node.create(count, payloads=[f"{name} {run_ms}".encode()] * count, **settings)
    node.fire(count)


class Worker:
    """With `prefetch`, it asks for that many further executions while its handlers keep finishing."""

    def __init__(self, node: Node, slots: int, *queues: str, prefetch: int = 0) -> None:
        self._node, self._slots, self._queues, self._prefetch = node, slots, queues or (QUEUE,), prefetch
        self.session = node.open_session(*queues, ttl_ms=3_600_000)
        node.do(command_pb2.SetSlots(sessions=[{"session": self.session, "slots": slots}]))
        self._waiting: deque[Work] = deque()
        # With the time of the start.
        self.running: dict[Work, int] = {}
        self._reported: set[Work] = set()
        self.starts: list[str] = []

    def run(self, duration_ms: int) -> dict[str, float]:
        """Returns the mean number of slots that each backlog had."""
        node, used_ms, end_ms = self._node, Counter[str](), self._node.now_ms + duration_ms
        while node.now_ms < end_ms:
            self._exchange()
            while self._waiting and len(self.running) < self._slots:
                self.starts.append(self._waiting[0].name)
                self.running[self._waiting.popleft()] = node.now_ms
            step_ms = min([end_ms, *(at_ms + one.run_ms for one, at_ms in self.running.items())]) - node.now_ms
            for one in self.running:
                used_ms[one.name] += step_ms
            node.advance(step_ms)
        return {name: total_ms / duration_ms for name, total_ms in used_ms.items()}

    def _exchange(self) -> None:
        node, ack, started = self._node, command_pb2.Ack(), command_pb2.Started(started_ms=self._node.now_ms)
        for one, at_ms in [*self.running.items()]:
            if node.now_ms >= at_ms + one.run_ms:
                ack.MergeFrom(ack_command(one.token, [one.execution], self.running.pop(one), node.now_ms))
            elif node.now_ms >= at_ms + _STARTED_AFTER_MS and one not in self._reported:
                self._reported.add(one)
                started.blocks.add(token=one.token, executions=pack_ids([one.execution]))
        node.batch(*[command for command in (ack, started) if command.blocks])
        free = self._slots - len(self.running) - len(self._waiting)
        if (credit := free + self._prefetch * bool(ack.blocks)) <= 0:
            return
        share = command_pb2.LeaseShare(session=self.session, limit=credit, prefetch=credit - max(0, free))
        for leased in node.lease_many([share], *self._queues).values():
            for execution, payload in zip(leased.executions, leased.payloads, strict=True):
                name, run_ms = payload.decode().split()
                self._waiting.append(Work(leased.token, execution, name, int(run_ms)))
