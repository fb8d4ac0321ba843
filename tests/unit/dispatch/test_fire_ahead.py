"""One tenant's backlog does not delay other tenants' due jobs, and within a lane the oldest still fires first."""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.dispatch import fire_ahead, fire_loop
from raftsched.dispatch.fire_ahead import LOOK_BACK_MS, PASS_EVERY_S
from raftsched.dispatch.fire_loop import BEHIND_MS, FireLoop
from raftsched.dispatch.pacing import Pacing
from raftsched.dispatch.ports import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Fired, LimitStored, Rejected
from raftsched.state.scheduler import lanes
from raftsched.store import keys
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.dispatch.support import ManualClock
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, QUEUE, START_MS, Node, create_command

FULL = 100
FIRE_LIMIT = 50
SLICE_ROWS = 400


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shrinks the thresholds, so that a few rows make a backlog."""
    monkeypatch.setattr(lanes, "FULL", FULL)
    monkeypatch.setattr(fire_ahead, "FULL", FULL)
    monkeypatch.setattr(fire_ahead, "SLICE_ROWS", SLICE_ROWS)
    monkeypatch.setattr(fire_ahead, "CHUNK_ROWS", 100)
    monkeypatch.setattr(fire_loop, "FIRE_LIMIT", FIRE_LIMIT)
    monkeypatch.setattr(fire_loop, "BURST_FIRE_LIMIT", FIRE_LIMIT)
    monkeypatch.setattr(fire_loop, "READY_ENOUGH", FULL // 2)


class LoopedMachine:
    """A state machine with a fire loop that fires its due rows. It records each command."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.clock = ManualClock(wall=node.now_ms)
        self.commands: list[command_pb2.Fire] = []
        self.results: list[Fired] = []
        # The next command is lost.
        self.lose_next = False
        node.do(command_pb2.AssignShards(owners=[node.node_id] * keys.SHARDS))
        node.open_session()
        self.loop = FireLoop(
            node_id=node.node_id,
            machine=node.machine,
            submit=self._submit,
            clock=self.clock,
            pacing=Pacing(),
            served_queues=node.machine.served_queues,
        )

    def _submit(self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert ops > 0
        assert timeout_s > 0
        self.node.now_ms = self.clock.wall
        self.commands.append(command.fire)
        if self.lose_next:
            self.lose_next = False
            on_result(Rejected(OutcomeUnknown()))
            return
        self.results.append(self.node.want(Fired, command.fire))
        on_result(self.results[-1])

    def advance(self, by_ms: int) -> None:
        self.clock.wall += by_ms
        self.clock.now_s += by_ms / 1_000

    def ahead(self) -> int:
        """The number of Fire commands that named their rows."""
        return sum(bool(fire.ahead) for fire in self.commands)

    def steps_until_fired(self, job: int, at_most: int = 10_000) -> int:
        for step in range(at_most):
            if self.node.job(job).last_execution:
                return step
            self.loop.poll()
        raise AssertionError("it does not fire")

    def run_dry(self) -> None:
        for _ in range(2_000):
            due_ms = self.node.machine.next_due_ms(ALL_SHARDS)
            if due_ms is None or due_ms > self.clock.wall:
                return
            self.loop.poll()
            self.advance(10)
        raise AssertionError("something that is due does not fire")


def limit_tenant(node: Node, tenant: str, concurrency: int = 1) -> None:
    command = command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=tenant, concurrency=concurrency, weight=1)
    node.want(LimitStored, command)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = Node(tmp_path / "state")
    yield made
    made.check()
    made.machine.close()


def fires_before_another_tenant(node: Node, backlog: int) -> tuple[int, int]:
    """Returns the Fire commands and loop steps until tenant B's job, which is due a second later, is ready."""
    limit_tenant(node, "a")
    node.create(backlog, due_ms=START_MS, tenant="a")
    (job,) = node.create(due_ms=START_MS + 1_000, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(1_000)
    steps = looped.steps_until_fired(job)
    return len(looped.commands), steps


@pytest.mark.parametrize("backlog", [1_000, 4_000])
def test_another_tenants_job_waits_equally_long_behind_a_backlog_of_any_size(node: Node, backlog: int) -> None:
    fires, steps = fires_before_another_tenant(node, backlog)
    # The ordinary Fires until the lane is full, plus the two Fires of the round that names the job.
    assert fires == FULL // FIRE_LIMIT + 2
    assert steps <= fires + backlog // (SLICE_ROWS - 100) + 1


def test_a_long_read_past_a_backlog_fires_the_rows_behind_it_in_order_and_in_bounded_commands(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(FULL + SLICE_ROWS, due_ms=START_MS, tenant="a")
    jobs = [job for tenant in "bcde" for job in node.create(70, due_ms=START_MS + 1_000, tenant=tenant)]
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.steps_until_fired(jobs[-1])
    named = [fire.ahead for fire in looped.commands if fire.ahead]
    assert [len(ahead) // keys.DUE_BYTES for ahead in named] == [100, 100, 80]
    assert b"".join(named) == b"".join(keys.due(job, START_MS + 1_000) for job in jobs)


@pytest.mark.parametrize("other", [{"handler": "other"}, {"concurrency_key": "db", "concurrency_limit": 1}])
def test_another_lane_of_the_same_tenant_gets_past_a_backlog(tmp_path: Path, other: dict[str, Any]) -> None:
    node = Node(tmp_path / "state")
    node.create(2_000, due_ms=START_MS)
    (job,) = node.create(due_ms=START_MS + 1_000, **other)
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.steps_until_fired(job, at_most=20)
    assert node.job(job).last_execution == FULL + 1
    node.machine.close()


@pytest.mark.suite("long")
def test_a_second_backlog_is_still_served_while_the_ordinary_fire_is_idle(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fire_loop, "READY_ENOUGH_SHARED", 500)
    node.create(3_000, due_ms=START_MS)
    second = node.create(400, due_ms=START_MS + 1_000, handler="other")
    looped = LoopedMachine(node)
    looped.advance(1_000)
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(50):
        for _ in range(15):
            looped.loop.poll()
        node.lease(session, 20)
        looped.advance(200)
    assert node.execution(node.job(second[-1]).last_execution).attempt == 1


def behind_an_idle_ordinary_fire(node: Node, monkeypatch: pytest.MonkeyPatch) -> LoopedMachine:
    """Returns a loop that has scanned a backlog from a minute ago, of which the workers have enough."""
    monkeypatch.setattr(fire_loop, "READY_ENOUGH_SHARED", 2 * FULL)
    node.create(10 * FULL, due_ms=START_MS - MINUTE_MS, tenant="big")
    looped = LoopedMachine(node)
    node.fire(2 * FULL)
    run_passes(looped, 5)
    return looped


def run_passes(looped: LoopedMachine, count: int) -> None:
    for _ in range(count):
        looped.advance(int(2_000 * PASS_EVERY_S))
        while looped.loop.poll() == 0:
            pass


def test_a_backdated_job_fires_while_the_ordinary_fire_is_idle(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    looped = behind_an_idle_ordinary_fire(node, monkeypatch)
    (job,) = node.create(due_ms=START_MS - 10 * LOOK_BACK_MS, tenant="small")
    run_passes(looped, 10 * FULL // (SLICE_ROWS // 2))
    assert node.job(job).last_execution
    assert looped.ahead() == len(looped.commands)


def test_newly_due_jobs_do_not_wait_for_the_rescan(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    looped = behind_an_idle_ordinary_fire(node, monkeypatch)
    for _ in range(10):
        (job,) = node.create(due_ms=looped.clock.wall + 1, tenant="small")
        looped.advance(1_000)
        looped.loop.poll()
        assert node.job(job).last_execution


def test_a_job_that_catches_up_gets_a_tick_in_each_pass(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    policies: dict[str, Any] = {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW}
    (job,) = node.create(due_ms=START_MS - 50_000, every_ms=10_000, tenant="small", **policies)
    looped = behind_an_idle_ordinary_fire(node, monkeypatch)
    run_passes(looped, 1)
    assert len(node.executions_of(job)) == 6


def test_a_skipped_lane_fires_although_every_pass_finds_jobs_of_other_lanes(node: Node) -> None:
    *_, last = node.create(10 * FULL, due_ms=START_MS - 1_000, tenants=["big"])
    node.create(due_ms=START_MS, tenants=["small"])
    node.fire(FULL)
    assert node.machine.has_full_lane
    looped, session = LoopedMachine(node), node.open_session()
    # Each iteration of a busy node outlasts the pause between two passes, and its workers take all that is ready.
    for _ in range(2 * 10 * FULL // FIRE_LIMIT):
        node.create(due_ms=looped.clock.wall, tenants=["small"])
        looped.advance(int(2_000 * PASS_EVERY_S))
        looped.loop.poll()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
    assert looped.ahead()
    assert node.job(last).last_execution


def test_a_backdated_job_fires_beside_a_blocked_backlog_although_every_pass_finds_newer_jobs(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(3 * FULL, due_ms=START_MS, tenant="a")
    node.create(due_ms=START_MS, tenant="small")
    node.fire(2 * FULL)
    looped, backdated = LoopedMachine(node), 0
    for iteration in range(20):
        node.create(due_ms=looped.clock.wall, tenant="small")
        if iteration == 1:
            (backdated,) = node.create(due_ms=START_MS - 2 * LOOK_BACK_MS, tenant="b")
        looped.advance(int(2_000 * PASS_EVERY_S))
        looped.loop.poll()
    assert looped.ahead()
    assert node.job(backdated).last_execution


def test_every_overdue_row_fires_eventually(node: Node) -> None:
    fires_before_another_tenant(node, 1_000)
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.run_dry()
    assert node.machine.ready_by_queue[QUEUE] == 1_001


def test_nothing_is_scanned_when_there_is_only_one_lane(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fire_loop, "READY_ENOUGH", 80)
    node.create(1_000, due_ms=START_MS)
    looped = LoopedMachine(node)
    session = node.open_session(ttl_ms=3_600_000)
    looks: list[Any] = []
    monkeypatch.setattr(type(node.machine), "scan_due", lambda *arguments: looks.append(arguments))
    for _ in range(100):
        looped.advance(BEHIND_MS)
        looped.loop.poll()
        node.lease(session, 40)
    assert node.machine.counters.leased == 1_000
    assert looks == []
    assert len(looped.commands) == 1_000 // FIRE_LIMIT


def test_nothing_is_scanned_while_firing_keeps_up(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(200, due_ms=START_MS, tenant="a")
    node.create(1, due_ms=START_MS, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(1)
    looped.run_dry()
    assert node.machine.has_full_lane
    node.create(5, due_ms=looped.clock.wall, tenant="b")
    looped.advance(1)
    looped.run_dry()
    assert looped.ahead() == 0


def test_a_lane_is_no_longer_skipped_once_firing_has_caught_up(node: Node) -> None:
    limit_tenant(node, "a", 1_000)
    node.create(300, due_ms=START_MS, tenant="a")
    node.create(5, due_ms=START_MS + 500, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.run_dry()
    assert looped.ahead() == 1
    session = node.open_session(ttl_ms=3_600_000)
    node.lease(session, 305)
    looped.loop.poll()
    node.create(300, due_ms=looped.clock.wall, tenant="b")
    node.create(20, due_ms=looped.clock.wall + 1, tenant="a")
    looped.advance(1_000)
    looped.run_dry()
    assert looped.ahead() == 2, "now it is the lane of tenant B of which plenty is ready"


def test_a_lane_interleaved_with_a_full_one_is_left_to_the_ordinary_fire(node: Node) -> None:
    node.create(2_000, due_ms=START_MS, tenants=["a", "a", "a", "b"])
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.run_dry()
    assert looped.ahead() == 0


def test_a_lane_that_is_no_longer_dominant_is_fired_ahead(node: Node) -> None:
    node.create(300, due_ms=START_MS - 2_000, tenants=["a", "a", "a", "b"])
    node.create(4_000, due_ms=START_MS - 1_000, tenant="a")
    (job,) = node.create(due_ms=START_MS, tenant="b")
    looped = LoopedMachine(node)
    while not node.job(job).last_execution:
        looped.advance(50)
        looped.loop.poll()
    assert looped.ahead() == 1
    assert node.job(job).last_execution < 1_000


def test_a_job_that_is_created_late_is_found_by_a_later_pass(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(2_000, due_ms=START_MS, tenant="a")
    (job,) = node.create(due_ms=START_MS + 1_000, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(2_000)
    looped.steps_until_fired(job)
    (late,) = node.create(due_ms=looped.clock.wall - LOOK_BACK_MS // 2, tenant="c")
    before = len(looped.commands)
    looped.advance(int(PASS_EVERY_S * 1_000))
    looped.steps_until_fired(late)
    assert len(looped.commands) - before < 8


def test_the_rows_of_a_lost_command_are_picked_again(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(2_000, due_ms=START_MS, tenant="a")
    jobs = node.create(3, due_ms=START_MS + 1_000, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(1_000)
    for _ in range(FULL // FIRE_LIMIT):
        looped.loop.poll()
    looped.lose_next = True
    looped.steps_until_fired(jobs[0])
    assert looped.ahead() == 2
    assert all(node.job(job).last_execution for job in jobs)


def test_rows_that_one_command_does_not_fire_are_proposed_again(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.rules.row_budget.Budget.is_spent", True)
    limit_tenant(node, "a")
    node.create(2_000, due_ms=START_MS, tenant="a")
    jobs = node.create(4, due_ms=START_MS + 1_000, tenant="b", every_ms=60_000, max_runs=5)
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.steps_until_fired(jobs[-1])
    assert [fired.count for fire, fired in zip(looped.commands, looped.results, strict=True) if fire.ahead] == [1] * 4


def test_without_workers_nothing_is_fired_ahead(node: Node) -> None:
    limit_tenant(node, "a")
    node.create(2_000, due_ms=START_MS, tenant="a")
    node.create(due_ms=START_MS + 1_000, tenant="b")
    looped = LoopedMachine(node)
    looped.advance(1_000)
    for _ in range(3):
        looped.loop.poll()
    looped.loop._served_queues = tuple
    for _ in range(50):
        looped.advance(100)
        looped.loop.poll()
    assert len(looped.commands) == FULL // FIRE_LIMIT


@pytest.mark.suite("long")
@settings(max_examples=15, deadline=None)
@given(
    due=st.lists(
        st.tuples(st.sampled_from("abc"), st.integers(0, 5_000), st.integers(1, 150)), min_size=3, max_size=15
    ),
    steps=st.lists(st.tuples(st.integers(0, 400), st.integers(0, 60)), min_size=1, max_size=60),
)
def test_within_a_lane_the_older_second_goes_first(
    due: list[tuple[str, int, int]], steps: list[tuple[int, int]]
) -> None:
    with TemporaryDirectory() as directory:
        node = Node(Path(directory) / "state")
        limit_tenant(node, "a")
        for tenant, after_ms, count in due:
            node.create(count, due_ms=START_MS + after_ms, tenant=tenant)
        looped = LoopedMachine(node)
        session = node.open_session(ttl_ms=3_600_000)
        for by_ms, leased in steps:
            looped.advance(by_ms)
            looped.loop.poll()
            node.now_ms = looped.clock.wall
            if leased:
                node.lease(session, leased)
        looped.advance(6_000)
        for _ in range(1_000):
            if node.machine.next_due_ms(ALL_SHARDS) is None:
                break
            looped.loop.poll()
            node.lease(session, FULL)
            looped.advance(10)
        assert node.machine.next_due_ms(ALL_SHARDS) is None
        newest: dict[int, int] = {}
        for key, _ in node.table("executions"):
            row = node.execution(keys.unpack_id(key))
            assert row.fired_ms >= row.scheduled_for_ms
            assert row.scheduled_for_ms // 1_000 >= newest.get(row.profile, 0)
            newest[row.profile] = row.scheduled_for_ms // 1_000
        node.check()
        node.machine.close()


@pytest.mark.suite("long")
def test_a_job_passes_a_batch_with_a_key_for_each_job_unless_it_shares_a_key(node: Node) -> None:
    node.batch(*[create_command(1, due_ms=START_MS, concurrency_key=f"k{n}", concurrency_limit=1) for n in range(500)])
    later = {"due_ms": START_MS + 1_000, "handler": "other", "concurrency_limit": 1}
    (sharing,), (free,) = node.create(concurrency_key="k499", **later), node.create(concurrency_key="own", **later)
    looped = LoopedMachine(node)
    looped.advance(1_000)
    looped.steps_until_fired(free)
    assert not node.job(500).last_execution
    looped.run_dry()
    assert node.job(500).last_execution < node.job(sharing).last_execution


def test_a_job_does_not_pass_an_older_one_of_its_key_in_the_shard_of_another_node(node: Node) -> None:
    (first,) = node.create(due_ms=START_MS + 1_000, concurrency_key="k", concurrency_limit=1)
    node.create(5_000, due_ms=START_MS, tenant="backlog")
    (second,) = node.create(due_ms=START_MS + 2_000, concurrency_key="k", concurrency_limit=1)
    looped, foreign = LoopedMachine(node), keys.shard_of(first)
    assert keys.shard_of(second) != foreign
    node.do(command_pb2.AssignShards(owners=[node.node_id + (shard == foreign) for shard in ALL_SHARDS]))
    looped.advance(2_000)
    looped.steps_until_fired(second)
    assert 0 < node.job(first).last_execution < node.job(second).last_execution


def test_a_job_that_waits_behind_a_fifo_backlog_keeps_its_place_in_its_concurrency_key(node: Node) -> None:
    key: dict[str, Any] = {"concurrency_key": "db", "concurrency_limit": 1}
    node.create(10 * FULL, due_ms=START_MS - MINUTE_MS, tenant="big", fifo=True)
    node.create(due_ms=START_MS - 2, tenant="big", fifo=True, handler="other", **key)
    (later,) = node.create(due_ms=START_MS - 1, tenant="small", **key)
    (free,) = node.create(due_ms=START_MS, tenant="small")
    LoopedMachine(node).steps_until_fired(free)
    assert not node.job(later).last_execution
