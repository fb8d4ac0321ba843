"""Which combinations of low disks make the cluster refuse new work."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.levels import HIGHEST
from raftsched.node.core import SystemClock
from raftsched.node.disk_gate import DiskGate
from raftsched.node.disk_watch import MEASURE_EVERY_S, SILENT_AFTER_S, DiskWatch, Writes
from raftsched.state.results import Done, Rejected, Result
from raftsched.store.environment import Store
from tests.unit.node.engines import open_engine, result_of, run_until
from tests.unit.state.support import key_writes
from tests.unit.state.support.key_writes import write
from tests.unit.state.support.machines import create_command

MIB = 1 << 20
RESERVE = 100 * MIB
LITTLE, ENOUGH = 90 * MIB, 500 * MIB


@dataclass
class FakeDisk:
    total: int = 1_000 * MIB
    free: int = ENOUGH
    measurements: int = 0

    def measure(self, _path: Path) -> "FakeDisk":
        self.measurements += 1
        return self


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store(tmp_path / "state", map_size=1 << 30)
    yield store
    store.close()


def watch_of(store: Store, disk: FakeDisk, reserve: int | None = RESERVE) -> DiskWatch:
    """Returns the watch of node 1, started at second 0."""
    return DiskWatch(node_id=1, store=store, reserve=reserve, measure=disk.measure, now_s=0.0)


@pytest.mark.parametrize(
    ("nodes", "short", "silent", "refused"),
    [
        (1, {1}, set(), True),
        (3, set(), set(), False),
        # One full disk stops only one node, and the others keep a majority.
        (3, {1}, set(), False),
        (3, {2}, set(), False),
        (3, {2, 3}, set(), True),
        (3, {1, 2}, set(), True),
        (3, {1, 2, 3}, set(), True),
        (5, {1, 2}, set(), False),
        (5, {1, 2, 3}, set(), True),
        # A silent node may be down, perhaps because of a full disk, so it does not count towards the majority.
        (3, {1}, {3}, True),
        (3, set(), {3}, False),
        (3, {3}, {3}, False),
    ],
)
def test_new_work_is_refused_when_full_disks_could_take_the_majority(
    store: Store, nodes: int, short: set[int], silent: set[int], refused: bool
) -> None:
    disk = FakeDisk(free=LITTLE if 1 in short else ENOUGH)
    watch, now_s = watch_of(store, disk), 2 * SILENT_AFTER_S
    for node in range(2, nodes + 1):
        watch.reported(node, LITTLE if node in short else None, 0.0 if node in silent else now_s)
    watch.poll(range(1, nodes + 1), now_s)
    refusal = watch.refusal()
    assert (refusal is not None) == refused
    if refusal is not None:
        assert refusal.metadata["nodes"] == ",".join(map(str, sorted(short)))
        assert all(f"node {node} has room for 90 MiB" in refusal.message for node in short)
        assert all(f"node {node} does not respond" in refusal.message for node in silent)


def test_peers_that_have_not_reported_yet_count_as_healthy_at_first(store: Store) -> None:
    watch = watch_of(store, FakeDisk(free=LITTLE))
    watch.poll((1, 2, 3), 0.0)
    assert watch.refusal() is None


@pytest.mark.parametrize(
    ("total_gib", "free_mib", "is_warned"),
    [(20, 2_100, False), (20, 2_000, True), (4_000, 11_000, False), (4_000, 9_000, True)],
)
def test_a_disk_that_is_nearly_full_is_warned_of_before_its_reserve_is_touched(
    store: Store, total_gib: int, free_mib: int, is_warned: bool
) -> None:
    watch = watch_of(store, FakeDisk(total=total_gib << 30, free=free_mib << 20), reserve=None)
    watch.poll((1,), 0.0)
    assert watch.low_space_bytes is None
    assert (watch.full_disk is not None) == is_warned
    if watch.full_disk is not None:
        assert watch.full_disk.available_bytes >> 20 == free_mib


def test_peers_are_notified_of_each_change_and_the_disk_is_measured_once_a_second(store: Store) -> None:
    disk = FakeDisk()
    watch = watch_of(store, disk)
    assert not watch.poll((1,), 0.0)
    disk.free = LITTLE
    assert not watch.poll((1,), MEASURE_EVERY_S / 2)
    assert disk.measurements == 1
    assert watch.poll((1,), MEASURE_EVERY_S)
    assert watch.refusal() is not None
    assert not watch.poll((1,), 2 * MEASURE_EVERY_S)
    disk.free = ENOUGH
    assert watch.poll((1,), 3 * MEASURE_EVERY_S)
    assert watch.refusal() is None


def test_a_store_that_cannot_be_read_changes_nothing(tmp_path: Path) -> None:
    store = Store(tmp_path / "state", map_size=1 << 30)
    disk = FakeDisk(free=LITTLE)
    watch = watch_of(store, disk)
    watch.poll((1,), 0.0)
    store.close()
    disk.free = ENOUGH
    assert not watch.poll((1,), MEASURE_EVERY_S)
    assert watch.refusal() is not None


def test_deleted_rows_count_as_free_space_although_the_file_does_not_shrink(store: Store) -> None:
    keys = [number.to_bytes(8) for number in range(200)]
    for key in keys:
        store.write.put(key, bytes(256 << 10), db=store.tables.payloads)
    store.commit()
    watch = watch_of(store, FakeDisk(free=LITTLE))
    watch.poll((1,), 0.0)
    assert watch.refusal() is not None
    for key in keys:
        store.write.delete(key, db=store.tables.payloads)
    store.commit()
    assert 45 * MIB < store.reusable_bytes() < 60 * MIB
    watch.poll((1,), MEASURE_EVERY_S)
    assert watch.refusal() is None


@pytest.mark.parametrize(("critical", "is_suspended"), [({1}, False), ({2}, False), ({1, 2}, True), ({2, 3}, True)])
def test_only_a_majority_of_critical_disks_suspends_work(store: Store, critical: set[int], is_suspended: bool) -> None:
    watch = watch_of(store, FakeDisk(free=MIB if 1 in critical else LITTLE))
    for node in (2, 3):
        watch.reported(
            node, MIB, 0.0, headroom_bytes=-MIB if node in critical else LITTLE, is_critical=node in critical
        )
    watch.poll((1, 2, 3), 0.0)
    assert watch.is_suspended == is_suspended == (watch.admissible_bytes() < 0)


@pytest.mark.parametrize(
    ("own", "peers", "is_tight"),
    [(2 * RESERVE, ENOUGH, False), (RESERVE * 3 // 2, ENOUGH, True), (ENOUGH, RESERVE, True)],
)
def test_a_migration_waits_before_it_brings_any_disk_to_its_reserve(
    store: Store, own: int, peers: int, is_tight: bool
) -> None:
    watch = watch_of(store, FakeDisk(free=own))
    watch.reported(2, None, 0.0, headroom_bytes=peers)
    watch.poll((1, 2, 3), 0.0)
    assert watch.refusal() is None
    assert watch.is_any_tight == is_tight


@pytest.mark.parametrize(("free", "is_near"), [(4 * RESERVE, False), (5 * RESERVE // 2, True)])
def test_retention_stops_yielding_before_the_disk_counts_as_nearly_full(store: Store, free: int, is_near: bool) -> None:
    watch = watch_of(store, FakeDisk(free=free))
    watch.poll((1,), 0.0)
    assert (watch.is_near_warning, watch.full_disk) == (is_near, None)


def test_results_count_against_the_headroom_before_they_reach_the_disk(store: Store) -> None:
    writes, results = Writes(), list[Result]()
    disk = FakeDisk(free=RESERVE // 4 + 5 * MIB)
    watch = DiskWatch(node_id=1, store=store, reserve=RESERVE, measure=disk.measure, now_s=0.0, writes=lambda: writes)
    watch.poll((1,), 0.0)
    gate, ack = DiskGate(watch), command_pb2.Command()
    ack.ack.blocks.add(results=[bytes(2 * MIB)])
    finish = gate.admit(ack, results.append, members=1)
    assert finish
    assert not gate.admit(ack, results.append, members=1)
    writes = Writes(2 * MIB, last_index=1)
    finish(Done())
    assert not gate.admit(ack, results.append, members=1)
    assert [one.error.reason for one in results if isinstance(one, Rejected)] == ["OVERLOADED", "DISKS_NEARLY_FULL"]
    assert gate.admit(command_pb2.Command(delete_job=command_pb2.DeleteJob(job=1)), results.append, members=1)
    for one, is_admitted in ((write("PUT", "k", value=bytes(2 * MIB)), False), (write("DELETE", "k"), True)):
        assert (
            bool(gate.admit(command_pb2.Command(write_keys=key_writes.command(one)), results.append, members=1))
            == is_admitted
        )


@pytest.mark.parametrize(("steps", "is_admitted"), [(90, True), (110, False)])
def test_steps_that_have_taken_effect_may_use_half_of_the_floor(store: Store, steps: int, is_admitted: bool) -> None:
    watch = watch_of(store, FakeDisk(free=RESERVE // 4))
    watch.poll((1,), 0.0)
    assert watch.admissible_bytes() < 64 << 10
    gate, command = DiskGate(watch), command_pb2.Command()
    for _ in range(steps):
        command.change_keys.completions.add(result=bytes(64 << 10))
    assert bool(gate.admit(command, lambda _result: None, members=1)) == is_admitted


@pytest.mark.parametrize(("free", "is_committed"), [(ENOUGH, True), (100_000 * MIB, False)])
def test_on_a_small_disk_the_state_is_committed_soon_without_a_reader(
    tmp_path: Path, free: int, is_committed: bool
) -> None:
    """Otherwise seconds of a burst stay in the log, and their size in the state is a guess, until the disk is full."""
    stopped_at_s: float | None = None

    class StoppableClock(SystemClock):
        def monotonic(self) -> float:
            return super().monotonic() if stopped_at_s is None else stopped_at_s

    disk = FakeDisk(total=2 * free, free=free)
    engine = open_engine(tmp_path, clock_type=StoppableClock, measure_disk=disk.measure)
    try:
        run_until(engine, lambda: engine.replica.is_leader and engine.machine.level == HIGHEST)
        stopped_at_s = engine.clock.monotonic()
        create = command_pb2.Command(create_jobs=create_command(due_ms=engine.clock.wall_ms() + 3_600_000))
        # The first round takes the commits that the start has asked for.
        for _ in range(2):
            assert not isinstance(result_of(engine, create), Rejected)
            created = engine.machine.applied_index
            for _ in range(10):
                stopped_at_s += 0.05
                engine.poll()
        assert (engine.machine.committed_index >= created) == is_committed
    finally:
        engine.close(commit=False)
