"""The engine as a whole, driven step by step: replay after a crash, dispatching, clocks, corruption and health."""

import time
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2, peer_pb2, report_pb2
from raftsched.node.core import SystemClock
from raftsched.node.engine import Engine
from raftsched.raft.log_records import checksum
from raftsched.state.machine import Machine
from raftsched.state.results import Leased, SessionOpened
from raftsched.store.id_columns import pack_ids
from raftsched.v1 import cluster_pb2, limit_pb2
from tests.unit.node.engines import open_engine, result_of, run_until
from tests.unit.state.support.machines import QUEUE, create_command


class UncommittedMachine(Machine):
    """A state machine that never commits, so that a restart replays the whole log."""

    def commit(self) -> None:
        pass


class CrashingEngine(Engine):
    _machine_type = UncommittedMachine


class ClockToSet(SystemClock):
    """A clock whose monotonic time a test can advance by setting `later_s`."""

    later_s = 0.0

    def monotonic(self) -> float:
        return super().monotonic() + self.later_s


class ClockAhead(SystemClock):
    """A wall clock that is one hour ahead."""

    def wall_ms(self) -> int:
        return super().wall_ms() + 3_600_000


@pytest.mark.parametrize("clock_before", [SystemClock, ClockAhead])
def test_leases_from_before_a_crash_are_not_released_when_the_log_is_replayed(
    tmp_path: Path, clock_before: type[SystemClock]
) -> None:
    engine = open_engine(tmp_path, CrashingEngine, clock_type=clock_before)
    run_until(engine, lambda: engine.replica.is_leader)
    opened = result_of(
        engine, command_pb2.Command(open_session=command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000))
    )
    assert isinstance(opened, SessionOpened)
    granted: list[Leased] = []
    engine.rounds.planner.open(1, opened.session, [QUEUE], granted.append)
    engine.rounds.planner.credit(1, 10)
    result_of(engine, command_pb2.Command(create_jobs=create_command(3, due_ms=engine.clock.wall_ms())))
    run_until(engine, lambda: sum(len(leased.executions) for leased in granted) == 3)
    last = engine.machine.applied_index
    engine.close(commit=False)

    again = open_engine(tmp_path)
    assert again.machine.applied_index == 0
    run_until(again, lambda: again.replica.is_leader and again.machine.applied_index > last)
    result_of(again, command_pb2.Command(tick=command_pb2.Tick(limit=1)))
    assert opened.session in again.machine.sessions
    assert not any(again.machine.ready_by_queue.values())
    again.close(commit=True)


def test_a_throttled_backlog_causes_no_lease_commands_until_the_limit_has_capacity(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    run_until(engine, lambda: engine.replica.is_leader)
    opened = result_of(
        engine, command_pb2.Command(open_session=command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000))
    )
    assert isinstance(opened, SessionOpened)
    limit = command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="t", concurrency=1)
    result_of(engine, command_pb2.Command(put_limit=limit))
    granted: list[Leased] = []
    engine.rounds.planner.open(1, opened.session, [QUEUE], granted.append)
    engine.rounds.planner.credit(1, 10)
    create = create_command(50, due_ms=engine.clock.wall_ms(), tenant="t")
    result_of(engine, command_pb2.Command(create_jobs=create))
    for number in range(1, 4):
        run_until(engine, lambda number=number: len(granted) == number)  # type: ignore[misc]
        run_until(engine, lambda: not engine.machine.leasable(QUEUE))
        index = engine.machine.applied_index
        deadline_s = time.monotonic() + 0.1
        while time.monotonic() < deadline_s:
            engine.poll()
        # The margin allows for commands in flight and an entry of the leader's own, but not for repeated Lease
        # commands.
        assert engine.machine.applied_index <= index + 3
        assert len(granted) == number
        assert len(granted[-1].executions) == 1
        release = command_pb2.Release()
        release.blocks.add(token=granted[-1].token, executions=pack_ids(granted[-1].executions))
        result_of(engine, command_pb2.Command(release=release))
    engine.close(commit=True)


def test_a_draining_node_reports_no_credit_although_its_workers_send_some(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    engine._reports.sync_members([1, 2])
    engine.rounds.planner.open(1, 7, [QUEUE], lambda _leased: None)
    engine.rounds.planner.credit(1, 10)
    assert report_pb2.NodeReport.FromString(engine._report_for(2)).worker_credit == 10
    engine.drain()
    engine.rounds.planner.credit(1, 20)
    engine._reports.report_at_once()
    assert report_pb2.NodeReport.FromString(engine._report_for(2)).worker_credit == 0
    engine.close(commit=True)


def test_a_corrupt_node_ignores_raft_messages(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    engine.store.corruption = "a page is corrupt"
    engine.poll()
    for _ in range(10):
        engine.replica.receive(2, peer_pb2.PeerMessage(term=9, append=peer_pb2.AppendEntries()))
        engine.poll()
    assert engine.replica.term < 9
    assert not engine.replica._wire._unflushed
    engine.close(commit=False)


def test_a_node_whose_state_is_far_behind_does_not_dispatch_until_it_has_caught_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = open_engine(tmp_path, nodes=3)
    now_s = 1_000.0
    monkeypatch.setattr(engine.clock, "monotonic", lambda: now_s)
    monkeypatch.setattr(engine.replica, "keeps_up", lambda _node, _since_s: True)
    engine.machine.applied_index = 200_000

    def may_dispatch(*, behind: int) -> list[bool]:
        nonlocal now_s
        found = []
        for _ in range(12):
            now_s += 0.75
            engine.machine.applied_index += 100
            report = report_pb2.NodeReport(applied_index=engine.machine.applied_index - behind, worker_credit=9)
            engine._on_report(2, report.SerializeToString())
            found.append(2 in engine._live_nodes(now_s))
        return found

    assert all(may_dispatch(behind=5))
    assert not any(may_dispatch(behind=100_000)[7:])
    assert all(may_dispatch(behind=5))
    engine.close(commit=False)


def test_a_node_with_a_wrong_clock_may_lead_only_as_a_last_resort_with_the_peers_time(tmp_path: Path) -> None:
    engine = open_engine(tmp_path, nodes=3, clock_type=ClockAhead)
    assert not engine.replica.may_lead_as_last_resort
    for peer in (2, 3):
        engine._on_report(peer, report_pb2.NodeReport(wall_ms=SystemClock().wall_ms()).SerializeToString())
    assert (engine.replica.may_lead, engine.replica.may_lead_as_last_resort) == (False, True)
    assert abs(engine.clock.wall_ms() - SystemClock().wall_ms()) < 1_000
    engine.close(commit=False)


def test_an_emptied_node_is_joining_until_it_knows_the_term_and_holds_all_that_was_confirmed(tmp_path: Path) -> None:
    engine = open_engine(tmp_path, nodes=3)

    def health_after(*, committed: int, index: int) -> int:
        entry = peer_pb2.LogEntry(term=5, checksum=checksum(index, 5, b""))
        append = peer_pb2.AppendEntries(
            prev_index=index - 1, prev_term=5 if index > 1 else 0, commit_index=committed, entries=[entry]
        )
        engine.replica.receive(2, peer_pb2.PeerMessage(term=5, append=append))
        return engine.health

    assert engine.health == cluster_pb2.NODE_HEALTH_NO_QUORUM
    assert health_after(committed=2, index=1) == cluster_pb2.NODE_HEALTH_JOINING
    assert health_after(committed=2, index=2) == cluster_pb2.NODE_HEALTH_JOINING
    assert engine.view().waits_for == (2, 3)
    assert "waits for node 2 and node 3" in engine.view().warnings[0]
    for peer in (2, 3):
        engine.replica._recovery.on_term_reply(peer, 5)
    assert health_after(committed=2, index=3) == cluster_pb2.NODE_HEALTH_BEHIND
    assert (engine.view().waits_for, engine.view().warnings) == ((), ())
    engine.close(commit=False)


def test_a_restarted_node_is_cut_off_only_after_the_leaderless_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = open_engine(tmp_path)
    run_until(engine, lambda: engine.machine.applied_index > 0)
    # This step flushes the log's `joined` flag.
    engine.poll()
    engine.close(commit=True)

    again = open_engine(tmp_path, nodes=3, clock_type=ClockToSet)
    assert not again.view().is_cut_off
    monkeypatch.setattr(ClockToSet, "later_s", 10.0)
    assert again.view().is_cut_off
    again.close(commit=False)
    # A node with an empty disk is never cut off, because it has no state to fall back on.
    emptied = open_engine(tmp_path / "emptied", nodes=3, clock_type=ClockToSet)
    monkeypatch.setattr(ClockToSet, "later_s", 20.0)
    assert not emptied.view().is_cut_off
    emptied.close(commit=False)


def test_a_job_that_is_due_is_fired_and_leased_without_waiting_for_a_timer(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    run_until(engine, lambda: all(engine.machine.shard_owners))
    opened = result_of(
        engine, command_pb2.Command(open_session=command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000))
    )
    assert isinstance(opened, SessionOpened)
    granted: list[Leased] = []
    engine.rounds.planner.open(1, opened.session, [QUEUE], granted.append)
    engine.rounds.planner.credit(1, 1)
    engine.submit(
        command_pb2.Command(create_jobs=create_command(due_ms=engine.machine.now_ms)), 1, lambda _result: None
    )
    # A leader's own commits would make the next step due anyway. This patch imitates a follower, where they do not.
    tick = engine.replica.tick
    engine.replica.tick = lambda: max(tick(), 1.0)  # type: ignore[method-assign]
    while not granted:
        assert engine.poll() == 0 or not len(engine.replica._queue)
    engine.close(commit=True)


def test_a_leader_that_was_frozen_gives_workers_time_to_renew_their_sessions(tmp_path: Path) -> None:
    class Clock(SystemClock):
        later_s = 0

        def monotonic(self) -> float:
            return super().monotonic() + Clock.later_s

        def wall_ms(self) -> int:
            return super().wall_ms() + 1_000 * Clock.later_s

    engine = open_engine(tmp_path, clock_type=Clock)
    run_until(engine, lambda: engine.replica.is_leader)
    opening = command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=10_000)
    result_of(engine, command_pb2.Command(open_session=opening))
    Clock.later_s = 300
    while engine.machine.sessions:
        assert Clock.later_s < 320
        for _ in range(2):
            result_of(engine, command_pb2.Command(tick=command_pb2.Tick()))
        Clock.later_s += 1
    assert Clock.later_s > 305
    engine.close(commit=True)
