"""Rounds on a real state machine, with a manual clock and a log that the test applies."""

from raftsched.dispatch.fire_loop import let_create_fire
from raftsched.dispatch.ports import Proposal
from raftsched.dispatch.rounds import LONGEST_WAIT_S, Rounds
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.results import Leased, Result
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node


class Setup:
    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.rounds = Rounds(
            machine=node.machine,
            submit=self.submitted,
            clock=self.clock,
            session_ttl_ms=10_000,
            are_outcomes_awaited=lambda: True,
        )
        self.granted: list[Leased] = []

    def connect(self, workers: int, credit: int, *, uses_exchanges: bool = True) -> None:
        for _ in range(workers):
            session = self.node.open_session()
            self.rounds.planner.open(session, session, [QUEUE], self.granted.append, uses_exchanges=uses_exchanges)
            self.rounds.planner.credit(session, credit)
        for proposal in self.rounds.planner.plan_slots():
            proposal.on_result(self.node.do(proposal.command))

    def add(self, command: Command, ops: int = 1) -> list[Result]:
        results: list[Result] = []
        assert self.rounds.add(Proposal(command, ops, results.append))
        return results

    def apply_one(self) -> str | None:
        command = self.submitted.commands.pop(0)
        let_create_fire(command)
        self.submitted.resolve(self.node.do(command))
        return command.WhichOneof("op")

    def run(self) -> list[str | None]:
        """Runs a round, and returns its operations."""
        self.clock.now_s += LONGEST_WAIT_S
        self.rounds.poll()
        applied = []
        while self.submitted.commands:
            applied.append(self.apply_one())
        return applied
