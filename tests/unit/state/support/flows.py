"""Defines Flow, which plays the worker of one execution that also runs steps."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.journal import list_entries
from raftsched.state.results import (
    Done,
    JournalAmended,
    KeyClaimed,
    Replayed,
)
from raftsched.store import keys
from raftsched.v1 import child_pb2
from tests.unit.state.support.parents import Parent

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
