"""Defines Parent, which plays the worker of one execution that spawns and waits."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.state.queries.children import list_children
from raftsched.state.results import Acknowledged, Spawned, WaitChecked
from raftsched.v1 import child_pb2
from tests.unit.state.support.machines import QUEUE, Node, ack_command, create_command

CHILDREN = "children"


class Parent:
    """A leased execution of a new job. Its children use the queue CHILDREN."""

    def __init__(self, node: Node, **settings: Any) -> None:
        self.node = node
        self.session = node.open_session(QUEUE, CHILDREN)
        (self.job,) = node.create(due_ms=node.now_ms, **settings)
        self.lease()

    @property
    def state(self) -> int:
        return self.node.state_of(self.id)

    def lease(self, queue: str = QUEUE) -> None:
        self.node.fire()
        leased = self.node.lease(self.session, 1, queue)
        (self.id,), self.token = leased.executions, leased.token

    def lose_lease(self) -> None:
        """Ends the worker's session, and leases the execution to a new one."""
        self.node.do(command_pb2.CloseSession(session=self.session))
        self.session = self.node.open_session(QUEUE, CHILDREN)
        self.lease()

    def page(
        self, count: int, key: str = "", *, upload: int = 1, offset: int = 0, last: bool = True, **settings: Any
    ) -> command_pb2.SpawnChildren:
        create = create_command(count, queue=CHILDREN, **settings)
        return command_pb2.SpawnChildren(
            execution=self.id, token=self.token, key=key, upload=upload, offset=offset, last=last, create=create
        )

    def spawn(self, count: int, key: str = "", **fields: Any) -> Spawned:
        return self.node.want(Spawned, self.page(count, key, **fields))

    def wait(self, **fields: Any) -> command_pb2.CheckWait:
        return command_pb2.CheckWait(execution=self.id, token=self.token, **fields)

    def check(self, **fields: Any) -> int:
        return self.node.want(WaitChecked, self.wait(**fields)).outcome

    def snooze(self) -> None:
        command = command_pb2.Fail()
        command.failures.add(
            execution=self.id, token=self.token, ended_ms=self.node.now_ms, snooze=True, retry_after_ms=1
        )
        assert not self.node.want(Acknowledged, command).stale

    def suspend(self, **fields: Any) -> None:
        assert self.check(**fields) == child_pb2.WAIT_OUTCOME_SUSPEND
        self.snooze()

    def finish(self, result: bytes = b"") -> None:
        command = ack_command(self.token, [self.id])
        command.blocks[0].results.append(result)
        assert not self.node.want(Acknowledged, command).stale

    def run_children(self, count: int, *, fail: bool = False) -> None:
        """Ends the next children. The result of each is its execution's id."""
        self.node.fire()
        leased = self.node.lease(self.session, count, CHILDREN)
        assert len(leased.executions) == count
        if fail:
            self.node.fail(leased.token, leased.executions, permanent=True)
        else:
            command = ack_command(leased.token, leased.executions)
            command.blocks[0].results.extend(b"%d" % one for one in leased.executions)
            self.node.do(command)

    def children(self, limit: int = 1_000, **options: Any) -> list[child_pb2.Child]:
        found: list[child_pb2.Child] = []
        start: tuple[int, int] | None = (0, 0)
        while start is not None:
            page, start, _ = list_children(self.node.machine.view(), self.id, start=start, limit=limit, **options)
            found += page
        return found
