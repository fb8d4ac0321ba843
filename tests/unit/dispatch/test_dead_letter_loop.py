"""The leader discards the dead letters that are older than `dead_letter_max_age`, in slices."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch import dead_letter_loop
from raftsched.dispatch.dead_letter_loop import PASS_WAIT_S, DeadLetterLoop
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Rejected, Replayed
from raftsched.store import id_columns, keys, rows
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import MINUTE_MS, PENDING, Node

AGE_MS = 10 * MINUTE_MS


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield node
        node.check()


class Leader:
    """Runs the loop on a real state machine."""

    def __init__(self, node: Node, max_age_ms: int = AGE_MS) -> None:
        self.node, self.submitted, self.clock = node, Submitted(), ManualClock()
        self.session = node.open_session(ttl_ms=100 * AGE_MS)
        self.loop = DeadLetterLoop(machine=node.machine, submit=self.submitted, clock=self.clock, max_age_ms=max_age_ms)

    def fail(self, count: int = 1, **settings: object) -> list[int]:
        leased = self.node.run(self.session, count, **settings)
        self.node.fail(leased.token, leased.executions, permanent=True)
        return list(leased.executions)

    def poll(self) -> float | None:
        self.clock.wall = self.node.now_ms
        wait_s = self.loop.poll(self.clock.now_s)
        self.clock.now_s += wait_s or 0
        return wait_s

    def apply(self) -> object:
        self.submitted.resolve(result := self.node.do(self.submitted.commands[-1].discard_dead_letters))
        return result

    def run_pass(self) -> None:
        while self.poll() != pytest.approx(PASS_WAIT_S):
            if self.submitted.waiting:
                self.apply()

    def unresolved(self) -> list[int]:
        return sorted(keys.unpack_dead_letter(key)[2] for key, _ in self.node.table("dead_letters"))


def test_a_dead_letter_is_discarded_when_it_reaches_the_age(node: Node) -> None:
    leader = Leader(node)
    (dead,) = leader.fail()
    node.advance(AGE_MS - 1)
    leader.run_pass()
    assert leader.submitted.commands == []
    node.advance(1)
    leader.run_pass()
    assert (node.execution(dead).replayed_as, node.machine.counters.dead_letters) == (rows.DISCARDED, 0)
    leader.run_pass()
    assert leader.submitted.kinds() == ["discard_dead_letters"]


def test_without_an_age_the_loop_neither_proposes_nor_asks_for_a_poll(node: Node) -> None:
    leader = Leader(node, max_age_ms=0)
    leader.fail()
    node.advance(50 * AGE_MS)
    assert leader.poll() is None
    assert leader.submitted.commands == []


def test_a_pass_covers_all_namespaces_in_slices(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_letter_loop, "LIMIT", 3)
    leader = Leader(node)
    # Namespaces are ordered by their first use. More of them than a slice examines have only young dead letters.
    for namespace in "abcdefg":
        node.create(namespace=namespace, due_ms=node.now_ms + 50 * AGE_MS)
    old = leader.fail(7, namespace="a") + leader.fail(2, namespace="g")
    node.advance(AGE_MS)
    young = [one for namespace in "abcdefg" for one in leader.fail(4, namespace=namespace)]
    leader.run_pass()
    slices = [id_columns.unpack_ids(one.discard_dead_letters.executions) for one in leader.submitted.commands]
    assert [one for executions in slices for one in executions] == old
    assert max(map(len, slices)) == 3
    assert leader.unresolved() == young


def test_a_replay_that_overtakes_the_discard_runs(node: Node) -> None:
    leader = Leader(node)
    replayed, other = leader.fail(2)
    node.advance(AGE_MS)
    assert leader.poll() is None
    (replay,) = node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(replayed))).executions
    assert leader.poll() is None
    assert len(leader.submitted.commands) == 1
    leader.apply()
    assert [node.execution(one).replayed_as for one in (replayed, other)] == [replay, rows.DISCARDED]
    assert node.state_of(replay) == PENDING


def test_a_slice_that_a_deletion_overtakes_is_repeated(node: Node) -> None:
    leader = Leader(node)
    deleted, other = leader.fail(2)
    node.advance(AGE_MS)
    leader.poll()
    node.do(command_pb2.DeleteJob(job=node.execution(deleted).job))
    assert isinstance(leader.apply(), Rejected)
    leader.run_pass()
    assert node.execution(other).replayed_as == rows.DISCARDED
