"""Defines Flow, which plays the worker of one execution that also runs steps, names cleanups and loops."""

from copy import copy
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.journal import list_entries
from raftsched.state.results import (
    Done,
    ExecutionCancelled,
    JournalAmended,
    KeyClaimed,
    Leased,
    Replayed,
)
from raftsched.store import keys
from raftsched.store.executions import families
from raftsched.v1 import child_pb2
from tests.unit.state.support.machines import Node, create_command
from tests.unit.state.support.parents import CHILDREN, Parent

# The queue of cleanups.
CLEANUPS = "cleanups"
DECLINED = {"message": "declined", "error_class": "CardError"}


class Flow(Parent):
    """A parent that also runs steps. With `is_old`, it sends them without a StepCall."""

    is_old = False

    def claim(self, name: str, **call: Any) -> command_pb2.ClaimKey:
        fields = self._step_fields(name, call)
        return command_pb2.ClaimKey(**fields, execution=self.id, keep_ms=DAY_MS, keep_while_unfinished=True)

    def completion(self, name: str, **call: Any) -> command_pb2.CompleteKey:
        return command_pb2.CompleteKey(**self._step_fields(name, call), result=b"%d" % self.token)

    def _step_fields(self, name: str, call: dict[str, Any]) -> dict[str, Any]:
        key = f"{self.job}@{self.node.execution(self.id).scheduled_for_ms}/step/{name}"
        step = None if self.is_old else {"execution_id": self.id, **call}
        return {"namespace": "default", "key": key, "token": self.token, "step": step}

    def step(self, name: str, repeat: int = 0, **outcome: Any) -> bool:
        """Returns whether the step has run."""
        if claimed := self.node.want(KeyClaimed, self.claim(name, repeat=repeat)).claimed:
            self.node.want(Done, self.completion(name, repeat=repeat, **outcome))
        return claimed

    def amend(self, **fields: Any) -> bool:
        request = child_pb2.AmendJournalRequest(execution_id=self.id, token=self.token, **fields)
        return self.node.want(JournalAmended, request).patched

    def retry(self) -> None:
        self.node.fail(self.token, [self.id])
        self.node.advance(3_000)
        self.node.renew(self.session)
        self.lease()

    def die(self) -> None:
        self.node.fail(self.token, [self.id], permanent=True)

    def replay_command(self, **how: Any) -> command_pb2.ReplayDeadLetters:
        return command_pb2.ReplayDeadLetters(executions=keys.pack_id(self.id), **how)

    def replay(self, **how: Any) -> None:
        self.node.want(Replayed, self.replay_command(**how))
        self.lease()

    def signal(self, name: str) -> None:
        self.node.do(command_pb2.SignalJob(execution=self.id, signal=name, value=name.encode()))

    def entries(self) -> list[child_pb2.JournalEntry]:
        return list_entries(self.node.machine.view(), self.id, limit=100).entries

    def outcomes(self) -> str:
        names = {number: name.split("_", 2)[2] for name, number in child_pb2.JournalOutcome.items()}
        return " ".join("handled" if one.handled else names[one.outcome] for one in self.entries())

    def unfinished(self) -> int:
        return counts_of(self.node.machine.view(), self.id).unfinished

    def see_a_child_fail(self, **fields: Any) -> command_pb2.ReplayDeadLetters:
        """Returns the command that replays the child."""
        self.spawn(1)
        self.run_children(1, fail=True)
        self.check(through_spawn=1, **fields)
        return command_pb2.ReplayDeadLetters(executions=keys.pack_id(self.children()[0].execution_id))

    def naming(self, name: str = "undo", repeat: int = 0, **settings: Any) -> command_pb2.SetCleanup:
        """The cleanup's payload is its name, unless the settings give one."""
        create = create_command(**{"queue": CLEANUPS, "payloads": [name.encode()], **settings})
        return command_pb2.SetCleanup(execution=self.id, token=self.token, name=name, repeat=repeat, create=create)

    def withdrawal(self, name: str = "undo", repeat: int = 1) -> command_pb2.SetCleanup:
        return command_pb2.SetCleanup(execution=self.id, token=self.token, name=name, repeat=repeat)

    def on_cancel(self, name: str = "undo", repeat: int = 0, **settings: Any) -> None:
        self.node.want(Done, self.naming(name, repeat, **settings))

    def continuation(self, payload: bytes = b"next") -> child_pb2.ContinueAsNewRequest:
        return child_pb2.ContinueAsNewRequest(execution_id=self.id, token=self.token, payload=payload)

    def next_round(self, payload: bytes = b"next") -> None:
        self.node.want(Done, self.continuation(payload))
        self.snooze()
        assert b"".join(self.resume().payloads) == payload

    def resume(self) -> Leased:
        """Leases the flow's execution, or its replay."""
        leased = self.node.lease(self.session, 1)
        (self.id,), self.token = leased.executions, leased.token
        return leased

    def next_child(self) -> "Flow":
        child = copy(self)
        child.lease(CHILDREN)
        child.job = self.node.execution(child.id).job
        return child

    def cancel(self) -> None:
        self.node.want(ExecutionCancelled, command_pb2.CancelExecution(execution=self.id))

    def stop(self) -> None:
        """Reports the end of a handler whose lease is over."""
        self.node.fail(self.token, [self.id])


def settle(node: Node) -> None:
    """Does all deferred work of families."""
    for _ in range(500):
        if not families.has_work(node.machine.view()):
            return
        node.tick()
    raise AssertionError("the work does not end")


def take_cleanups(node: Node) -> Leased:
    settle(node)
    node.fire()
    return node.lease(node.open_session(CLEANUPS, ttl_ms=DAY_MS), 100, CLEANUPS)


def run_cleanups(node: Node) -> list[bytes]:
    """Lets the cleanups succeed that can start now, and returns their payloads."""
    if (leased := take_cleanups(node)).executions:
        node.ack(leased.token, leased.executions)
    return sorted(map(bytes, leased.payloads))
