"""Firing as arrays gives any mix of jobs the same history as firing them singly, and leaves their definitions alone."""

import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory import next_ticks
from raftsched.state.results import Fired
from raftsched.state.rules.firing.fire_plan import FirePlan
from raftsched.store.meta.meta_keys import META_KEEP_TICKS
from raftsched.v1 import job_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, START_MS, Node, minute, minutely
from tests.unit.state.support.sealed import SealedNode

CATCH_UP: list[dict[str, int]] = [
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW, "catch_up_limit": 1},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW, "catch_up_limit": 2},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "catch_up_interval_ms": 5_000},
    {"catch_up": job_pb2.CATCH_UP_POLICY_NONE},
    {"catch_up_window_ms": 10_000},
]
OVERLAP = [job_pb2.OVERLAP_POLICY_SKIP] * 3 + [job_pb2.OVERLAP_POLICY_ALLOW, job_pb2.OVERLAP_POLICY_QUEUE]


def any_settings(chance: random.Random) -> dict[str, Any]:
    settings: dict[str, Any] = {"due_ms": minute(chance.randint(1, 3)), "overlap": chance.choice(OVERLAP)}
    if chance.random() < 0.15:
        return settings
    ticks = chance.choice((3, 40))
    cron = {"ticks_ms": minutely(ticks), "expression": f"0-{ticks} * * * *"}
    settings |= cron if chance.random() < 0.5 else {"every_ms": chance.choice((30_000, 60_000, 77_777))}
    rare: list[list[dict[str, int]]] = [
        CATCH_UP,
        [{"jitter_ms": 900}, {"jitter_ms": 10_000}, {"jitter_ms": 900, "jitter_around": True}],
        [{"start_deadline_ms": 20_000}, {"max_runs": 3}],
    ]
    for choices in rare:
        settings |= chance.choice(choices) if chance.random() < 0.35 else {}
    return settings


def create_any(node: Node, chance: random.Random) -> list[int]:
    return [job for _ in range(30) for job in node.create(2, **any_settings(chance))]


def history_of_new_rows(directory: Path, seed: int) -> list[object]:
    with closing((node := Node(directory)).machine):
        return history(node, chance := random.Random(seed), create_any(node, chance))


def history_of_old_rows(directory: Path, seed: int) -> list[object]:
    """An earlier release has written the jobs and their due rows, and has fired only some of them."""
    jobs = create_any(old := SealedNode(directory, 3), chance := random.Random(seed))
    old.now_ms = minute(1)
    old.fire(7)
    with old.converted() as node:
        return history(node, chance, jobs)


def history(node: Node, chance: random.Random, jobs: list[int]) -> list[object]:
    """Runs jobs through delays and overlaps."""
    session, minutes, flags = node.open_session(ttl_ms=3_600_000), 0, []
    for _ in range(6):
        minutes += chance.choice((1, 1, 3))
        node.now_ms = minute(minutes) + chance.choice((0, 900, 25_000))
        node.fire(7)
        flags.append([key for key, _ in node.table("meta") if key.startswith(META_KEEP_TICKS)])
        while node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=40)).more:
            pass
        if chance.random() < 0.6:
            while len((leased := node.lease(session)).executions):
                node.ack(leased.token, leased.executions)
    node.check()
    runs = [[(one.scheduled_for_ms, one.fired_ms, one.status) for one in node.executions_of(job)] for job in jobs]
    heads = [(row.state, row.scheduled_for_ms) for row in map(node.job, jobs)]
    return [*runs, *heads, *flags, node.table("skipped"), sorted(node.table("due"))]


@pytest.mark.parametrize("run", [history_of_new_rows, history_of_old_rows])
@pytest.mark.parametrize("seed", seeds(1, 12))
def test_any_mix_fires_as_it_does_singly(
    run: Callable[[Path, int], list[object]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    found = run(tmp_path / "state", seed)
    monkeypatch.setattr(FirePlan, "_find_ticks", lambda plan: plan.fires_singly.fill(True))
    assert found == run(tmp_path / "reference", seed)


def test_restarts_and_a_tiny_cache_change_no_row(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    history(node, chance := random.Random(99), create_any(node, chance))
    monkeypatch.setattr(next_ticks, "_MOST_SLOTS", 2)
    replica = Node(tmp_path / "replica")
    for number, entry in enumerate(node.entries):
        replica.apply(entry)
        if number % 7 == 0:
            replica.machine.commit()
            replica.reopen()
    assert replica.dump() == node.dump()
    replica.machine.close()


def test_firing_changes_no_definition(node: Node) -> None:
    node.create(40, every_ms=MINUTE_MS, labels={"team": "a"})
    before = node.dump()["jobs"]
    node.fire()
    assert node.job(40).scheduled_for_ms == START_MS + MINUTE_MS
    assert node.dump()["jobs"] == before


@pytest.mark.suite("long")
@pytest.mark.parametrize("schedule", [{"every_ms": MINUTE_MS}, {"ticks_ms": minutely(40), "expression": "* * * * *"}])
def test_late_jobs_that_run_all_their_ticks_fire_in_whole_batches(node: Node, schedule: dict[str, Any]) -> None:
    settings = {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW}
    jobs = node.create(2_000, due_ms=minute(1), **settings, **schedule)
    node.now_ms = minute(3) + 5_000
    fires = [node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=2_000)) for _ in range(3)]
    assert [(one.count, one.more) for one in fires] == [(2_000, True), (2_000, True), (2_000, False)]
    assert sorted(one.scheduled_for_ms for one in node.executions_of(jobs[-1])) == [minute(1), minute(2), minute(3)]
    assert not [key for key, _ in node.table("meta") if key.startswith(META_KEEP_TICKS)]
    node.check()
