"""Under a light load, new jobs and successes share a later round, unless something waits for them."""

from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.lingering import LINGER_S, REST_S
from raftsched.dispatch.rounds import Rounds
from raftsched.internal.v1.command_pb2 import Command, PutLimit
from raftsched.node.awaited_outcomes import EXPECTED_FOR_S, AwaitedOutcomes
from raftsched.node.reports import SILENT_AFTER_S
from raftsched.store import id_columns
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.dispatch.round_support import Setup
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import QUEUE, Node, ack_command, create_command


class LightLoad(Setup):
    """A node with one worker of four slots."""

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._sends = count()
        self.awaited = AwaitedOutcomes(node.machine)
        self.rounds = Rounds(
            machine=node.machine,
            submit=self.submitted,
            clock=self.clock,
            session_ttl_ms=10_000,
            are_outcomes_awaited=lambda: self.awaited.exist(self.clock.now_s),
        )
        self.connect(1, 4)

    def lease(self, jobs: int, **settings: Any) -> None:
        self.node.create(jobs, **settings)
        self.node.fire()
        assert self.run() == ["lease_many"]

    def send(self) -> None:
        self.add(Command(create_jobs=create_command(due_ms=self.node.now_ms, key=f"request {next(self._sends)}")))

    def succeed(self) -> None:
        self.add(Command(ack=ack_command(self.granted[0].token, self.granted[0].executions[:1])))

    def after(self, wait_s: float) -> list[str | None]:
        """Returns the operations that a poll proposes after this time."""
        self.clock.now_s += wait_s
        self.awaited.poll(self.clock.now_s)
        self.rounds.poll()
        return [self.apply_one() for _ in range(len(self.submitted.commands))]


@pytest.fixture
def load(tmp_path: Path) -> Iterator[LightLoad]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield LightLoad(node)


def test_a_send_is_accepted_at_once_and_its_lease_shares_the_round_of_the_successes(load: LightLoad) -> None:
    load.lease(2)
    load.succeed()
    load.send()
    assert load.after(LINGER_S / 2) == ["create_many"]
    assert load.rounds.entry_applied() == pytest.approx(LINGER_S / 2)
    assert load.after(LINGER_S / 2 + 0.001) == ["ack", "lease_many"]


def test_a_job_whose_result_may_be_awaited_starts_at_once(load: LightLoad) -> None:
    load.lease(2)
    load.node.machine.change_watcher = lambda _index, _changes: None
    load.send()
    assert load.after(0) == ["create_many", "lease_many"]


@pytest.mark.parametrize(
    ("sent_after_s", "later_s", "lingers"),
    [(0.0, 0.0, False), (0.0, REST_S, True), (LINGER_S * 0.6, 0.0, True)],
    ids=["chains", "after the rest", "a steady load"],
)
def test_a_node_rests_from_lingering_that_has_gathered_nothing_in_its_second_half(
    load: LightLoad, sent_after_s: float, later_s: float, lingers: bool
) -> None:
    load.lease(2)
    load.clock.now_s += sent_after_s
    load.send()
    load.send()
    assert load.after(0) == ["create_many"]
    load.clock.now_s += LINGER_S
    load.rounds.poll()
    load.clock.now_s += later_s
    assert load.apply_one() == "lease_many"
    load.succeed()
    assert load.after(0) == ([] if lingers else ["ack"])


@pytest.mark.parametrize("jobs", [1, 5], ids=["a lone job", "a job waits for a slot"])
def test_a_node_does_not_linger_when_it_is_idle_or_work_is_left(load: LightLoad, jobs: int) -> None:
    load.lease(jobs)
    load.succeed()
    assert load.after(0) == ["ack"]


@pytest.mark.parametrize("operation", ["claim_starts", "fail", "release", "write_keys", "check_wait"])
def test_any_other_report_begins_the_round(load: LightLoad, operation: str) -> None:
    load.lease(2)
    load.succeed()
    getattr(command := Command(), operation).SetInParent()
    load.add(command)
    load.rounds.poll()
    assert {one.WhichOneof("op") for one in load.submitted.commands} == {"ack", operation}


@pytest.mark.parametrize("waiter", ["call", "peer's call", "concurrency key", "limit", "dependent", "job key", "queue"])
def test_a_success_that_something_may_wait_for_begins_the_round(load: LightLoad, waiter: str) -> None:
    node = load.node
    if waiter == "limit":
        node.do(PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, concurrency=2))
    settings: dict[str, Any] = {"concurrency_key": "k", "concurrency_limit": 2} if waiter == "concurrency key" else {}
    if waiter == "queue":
        settings = {"every_ms": 1_000, "overlap": job_pb2.OVERLAP_POLICY_QUEUE}
    load.lease(2, **settings)
    load.succeed()
    if waiter == "call":
        node.machine.change_watcher = lambda _index, _changes: None
    elif waiter == "peer's call":
        load.awaited.note_peer_expects_calls(load.clock.now_s)
    elif waiter == "dependent":
        dependent = create_command(dependency_rule=job_pb2.DEPENDENCY_RULE_ALL_SUCCESS)
        dependent.jobs[0].upstreams = id_columns.pack_ids([1])
        node.do(dependent)
    elif waiter == "job key":
        node.do(send_command(["a"]))
    elif waiter != "queue":
        node.create(**settings)
        node.fire()
    assert load.after(0)[0] == "ack"


def test_calls_are_expected_for_a_while_and_the_peers_hear_of_the_first(load: LightLoad) -> None:
    awaited, machine = load.awaited, load.node.machine
    machine.change_watcher = lambda _index, _changes: None
    assert [awaited.poll(0.0), awaited.poll(1.0)] == [True, False]
    machine.change_watcher = None
    assert [awaited.exist(EXPECTED_FOR_S), awaited.exist(EXPECTED_FOR_S + 1)] == [True, False]
    awaited.note_peer_expects_calls(100.0)
    assert [awaited.exist(101.0), awaited.expects_calls(101.0), awaited.exist(100 + SILENT_AFTER_S)] == [1, 0, 0]
