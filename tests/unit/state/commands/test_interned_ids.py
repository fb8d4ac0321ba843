"""Interned rows have 4-byte ids. These wrap around, and new rows are refused while too many are stored."""

import random
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.memory import catalog, interned_ids
from raftsched.state.queries.jobs import get_job
from raftsched.store import keys
from tests.unit.state.support.backfills import create as backfill_command
from tests.unit.state.support.backfills import earlier
from tests.unit.state.support.machines import Node, create_command, minutely
from tests.unit.state.support.sealed import SealedNode


def test_a_new_profile_is_refused_when_ids_run_out_but_existing_ones_work(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unhandled overflow would permanently stop all nodes at the same entry."""
    (job,) = node.create(concurrency_key="order-1", concurrency_limit=1)
    monkeypatch.setattr(catalog, "MOST_INTERNED", 1)
    new = create_command(concurrency_key="order-2", concurrency_limit=1)
    assert node.refused(InvalidField, new).field == "profiles[0]"
    each = command_pb2.CreateEach(create=new, keys=bytes(32), fingerprints=bytes(16))
    node.refused(InvalidField, each)
    assert node.create(concurrency_key="order-1", concurrency_limit=1) == [job + 1]
    node.check()


def test_a_new_schedule_is_refused_when_ids_run_out_but_existing_ones_work(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.create(ticks_ms=minutely(3))
    monkeypatch.setattr(catalog, "MOST_INTERNED", 1)
    assert (
        node.refused(InvalidField, create_command(ticks_ms=minutely(3), expression="0 * * * *")).field == "schedules[0]"
    )
    node.create(ticks_ms=minutely(3))
    node.check()


def test_a_backfill_that_needs_a_new_profile_is_refused_when_ids_run_out(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    (job,) = node.create(ticks_ms=minutely(3))
    monkeypatch.setattr(catalog, "MOST_INTERNED", 1)
    node.refused(InvalidField, backfill_command(node, job, earlier(3), priority=7))
    node.do(backfill_command(node, job, earlier(3)))


def delete_and_sweep(node: Node, jobs: list[int]) -> None:
    for job in jobs:
        node.do(command_pb2.DeleteJob(job=job))
    node.tick()
    while node.machine.sweep_is_due():
        node.do(command_pb2.Sweep(limit=10_000))


def test_ids_wrap_around_and_pass_a_long_run_of_used_ones(node: Node) -> None:
    for number in range(40):
        node.create(tenant=f"old-{number}")
    counters = node.machine.counters
    counters.profiles = counters.tenants = counters.schedules = (1 << 32) - 3
    for number in range(4):
        node.create(tenant=f"new-{number}", every_ms=60_000 + number)
    node.fire()
    assert len(node.lease(node.open_session()).executions) == len(node.table("profiles")) == 44
    assert (counters.schedules, counters.profiles >> 20) == (3, 1)
    node.check()


def test_a_whole_profile_of_an_earlier_release_is_found_behind_a_reused_id(tmp_path: Path) -> None:
    sealed = SealedNode(tmp_path, level=3)
    removed = sealed.create(tenant="removed")
    sealed.create(tenant="kept")
    with sealed.converted() as node:
        delete_and_sweep(node, removed)
        node.machine.counters.profiles = (1 << 32) - 2
        node.create(tenant="new")
        node.create(tenant="kept")
        node.machine.commit()
        node.reopen()
        node.fire()
        assert [keys.unpack_small_id(key) for key, _ in node.table("profiles")] == [1, 2]
        assert len(node.lease(node.open_session()).executions) == 3


def test_late_ticks_do_not_reach_the_next_schedule_with_their_id(node: Node) -> None:
    *stored_ms, next_ms = minutely(4)
    jobs = node.create(ticks_ms=stored_ms)
    late = command_pb2.ExtendTicks(schedule=1, after_ms=stored_ms[-1], ticks_ms=[next_ms])
    late.definition.CopyFrom(node.machine.catalog.schedule(keys.pack_small_id(1)).message)
    delete_and_sweep(node, jobs)
    node.machine.counters.schedules = (1 << 32) - 2
    node.create(ticks_ms=stored_ms, expression="0 * * * *")
    node.do(late)
    assert len(node.table("ticks")) == 3
    late.definition.expression = "0 * * * *"
    node.do(late)
    assert len(node.table("ticks")) == 4


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("seed", "rounds"), [(1, 30), *(pytest.param(seed, 50, marks=pytest.mark.soak) for seed in range(1, 12))]
)
def test_no_cache_keeps_the_old_meaning_of_a_reused_id(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, rounds: int
) -> None:
    """A replica that restarts after each entry has no caches, and must grant the same leases."""
    monkeypatch.setattr(interned_ids, "ID_SPACE", 16)
    rng, jobs, leases = random.Random(seed), {}, []
    for number in range(rounds):
        names = {name: f"{name}-{rng.choice((0, number, number))}" for name in ("queue", "tenant", "handler")}
        names |= {"namespace": f"n{number}", "concurrency_key": f"k{number}"}
        (job,) = node.create(**names, concurrency_limit=1, every_ms=1_000 + number, priority=rng.randrange(3))
        jobs[job] = names
        node.advance(1_100)
        node.fire()
        queue = rng.choice([*jobs.values()])["queue"]
        leases.append(leased := node.lease(session := node.open_session(queue), 5, queue))
        node.ack(leased.token, leased.executions)
        node.do(command_pb2.CloseSession(session=session))
        for job, expected in jobs.items():
            profile = get_job(node.machine.view(), job).profile
            assert {name: getattr(profile, name) for name in expected} == expected
        if len(jobs) > 11:
            delete_and_sweep(node, gone := rng.sample([*jobs], 2))
            jobs = {job: names for job, names in jobs.items() if job not in gone}
    assert rounds > interned_ids.ID_SPACE, "each round takes a new namespace, so ids were reused"
    node.check()
    replica, results = Node(tmp_path / "replica"), []
    for entry in node.entries[len(replica.entries) :]:
        results += [result for _, result in replica.apply(entry).results]
        replica.drop_memory()
    replica.machine.close()
    assert replica.machine.digest == node.machine.digest
    assert [one for one in results if isinstance(one, type(leased))] == leases
