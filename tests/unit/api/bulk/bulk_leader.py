"""A test driver for the leader's background loop that executes bulk actions, and helpers for their tests."""

from raftsched.client import BulkAction, Client, JobSpec
from raftsched.dispatch import bulk_loop
from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.raft.background import InlineBackground
from raftsched.raft.ports import Background
from tests.unit.api.support import Api


class Leader:
    """Steps a bulk loop by hand. Every command is applied twice, as if it had been proposed again after a timeout."""

    def __init__(self, api: Api, background: Background | None = None) -> None:
        self.core = core = api.core
        self.now_s = 0.0
        self.proposed: list[tuple[command_pb2.Command, OnResult]] = []
        self.loop = bulk_loop.BulkLoop(
            machine=core.machine,
            submit=self.submit,
            clock=self,
            refusal_of_work=core.refusal_of_work,
            store=core.store,
            background=background or InlineBackground(),
        )

    def monotonic(self) -> float:
        return self.now_s

    def wall_ms(self) -> int:
        return self.core.now_ms

    def submit(self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert min(ops, timeout_s) > 0
        self.proposed.append((command, on_result))

    def search(self) -> None:
        self.now_s += 0.01
        self.loop.poll(self.now_s)

    def poll(self) -> bool:
        self.search()
        if not self.proposed:
            return False
        command, on_result = self.proposed.pop()
        on_result(self.core.apply(command))
        self.core.apply(command)
        return True


async def make_dead(api: Api, client: Client, handlers: list[str]) -> int:
    """Creates dead letters. Returns the session of the worker that failed them."""
    await client.create_many(JobSpec(handler=handler) for handler in handlers)
    api.core.fire()
    session = api.core.open_session()
    while (leased := api.core.lease(session)).executions:
        api.core.fail(leased)
    return session


async def finish(api: Api, client: Client, action: BulkAction) -> BulkAction:
    """Runs the bulk actions to their end, with a new leader for each step."""
    while Leader(api).poll():
        pass
    return await client.get_bulk_action(action.id, linearizable=True)
