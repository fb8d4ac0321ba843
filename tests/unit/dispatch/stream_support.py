"""A core, settings and a first message for tests of a worker's stream."""

from collections.abc import Callable
from typing import Any

from raftsched.dispatch.rounds import Rounds
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerSettings, WorkerStream
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Result, SessionOpened
from raftsched.v1 import worker_pb2
from raftsched.v1.worker_pb2 import ServerMessage, WorkerMessage
from tests.unit.dispatch.support import ManualClock, Submitted, Views

SETTINGS = WorkerSettings(
    node_id=2,
    cluster_id="test",
    session_ttl_ms=10_000,
    heartbeat_interval_ms=2_500,
    grant_timeout_ms=5_000,
    started_after_ms=500,
)


class LoopOnlyCore:
    """A core without its thread, which begins no rounds: commands wait until the test gives them a result."""

    def __init__(self) -> None:
        self.views = Views(ready_by_queue={"default": 10})
        self.machine: Any = self.views
        self.loop_submitted, self.clock = Submitted(), ManualClock()
        self.rounds = Rounds(
            machine=self.views,
            submit=self.loop_submitted,
            clock=self.clock,
            session_ttl_ms=10_000,
            are_outcomes_awaited=lambda: True,
        )
        self.submitted = Submitted()
        self.sessions = {7}
        self.was_suspended = False
        # The argument `is_heartbeat` of each call of `post_for_round`.
        self.posts: list[bool] = []

    async def read_barrier(self) -> int:
        return 0

    def was_suspended_lately(self) -> bool:
        return self.was_suspended

    def plan(self) -> None:
        for proposal in self.rounds.planner.plan():
            self.loop_submitted(*proposal)

    def submit_on_core(
        self, command: command_pb2.Command, ops: int, on_result: Callable[[Result], None], _timeout_s: float
    ) -> None:
        self.submitted(command, ops, on_result)

    def post_for_round(self, call: Callable[[], None], *, is_heartbeat: bool) -> None:
        self.posts.append(is_heartbeat)
        call()

    async def submit(self, command: command_pb2.Command, ops: int = 1, timeout_s: float = 10.0) -> Result:
        self.submitted(command, ops, lambda _result: None, timeout_s=timeout_s)
        return SessionOpened(7)

    def post(self, call: Callable[[], None]) -> None:
        call()

    def call_on_loop(self, call: Callable[[], None]) -> None:
        call()

    async def session_exists(self, session: int) -> bool:
        return session in self.sessions

    def is_renewal_overdue(self, _session: int) -> bool:
        return False


class Setup:
    def __init__(self) -> None:
        self.core, self.hub = LoopOnlyCore(), WorkerHub()
        self.stream = WorkerStream(self.core, self.hub, SETTINGS)

    async def connect(self) -> None:
        await self.stream.hello(hello())
        self.core.submitted.commands.clear()
        self.core.submitted.waiting.clear()
        self.sent()

    def sent(self) -> list[ServerMessage | None]:
        messages = []
        while not self.stream.send_queue.empty():
            messages.append(self.stream.send_queue.get_nowait())
        return messages

    def resolve(self, result: Result) -> list[ServerMessage | None]:
        self.core.submitted.resolve(result)
        return self.sent()


def hello(session: int = 0) -> WorkerMessage:
    return WorkerMessage(hello=worker_pb2.Hello(worker="w1", session=session, queues=["default"]))
