"""After a stop, a job fires singly at most once under any settings, and the same ticks run as on the plain path."""

import random
from collections import Counter
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.firing.fire_plan import FirePlan
from raftsched.state.rules.occurrences import start_deadline
from raftsched.store import keys
from raftsched.store.meta.meta_keys import META_KEEP_TICKS
from raftsched.v1 import execution_pb2, job_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import ALL_SHARDS, START_MS, Node

Settings = dict[str, Any]

ALL: Settings = {"catch_up": job_pb2.CATCH_UP_POLICY_ALL}
ALLOW: Settings = {"overlap": job_pb2.OVERLAP_POLICY_ALLOW}
POLICIES: list[Settings] = [
    {},
    {"catch_up": job_pb2.CATCH_UP_POLICY_NONE},
    ALL,
    ALL | {"catch_up_limit": 1},
    ALL | {"catch_up_limit": 3},
    ALL | {"catch_up_interval_ms": 500},
]
WINDOWS: list[Settings] = [{}, {"catch_up_window_ms": 3_600_000}, {"catch_up_window_ms": 5_000}]
DEADLINES: list[Settings] = [{}, {"start_deadline_ms": 3_600_000}, {"start_deadline_ms": 5_000}]
OVERLAPS: list[Settings] = [{}, ALLOW, ALLOW | {"overlap_limit": 20}]
SCHEDULES: list[Settings] = [
    {"every_ms": 2_000},
    {"ticks_ms": range(START_MS, START_MS + 200_000, 2_000), "expression": "*/2 * * * * *"},
]
JITTERS: list[Settings] = [{}, {"jitter_ms": 900}, {"jitter_ms": 900, "jitter_around": True}]


@pytest.fixture
def fired_singly(monkeypatch: pytest.MonkeyPatch) -> Counter[int]:
    """Counts how often each recurring job fires singly."""
    counts: Counter[int] = Counter()
    usual = fire_singly._fire_tick

    def counting(*arguments: Any) -> None:
        counts[keys.unpack_id(arguments[3])] += 1
        usual(*arguments)

    monkeypatch.setattr(fire_singly, "_fire_tick", counting)
    return counts


def merged(parts: Any) -> Settings:
    return {name: value for part in parts for name, value in part.items()}


def fire_all(node: Node) -> None:
    while node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=1_000)).more:
        pass


@pytest.mark.parametrize("schedule", [SCHEDULES[0], SCHEDULES[1] | JITTERS[1]], ids=["interval", "cron"])
@pytest.mark.parametrize("overlap", OVERLAPS[1:], ids=["allow", "limited"])
def test_only_a_job_that_skips_a_range_fires_singly_and_only_once(
    node: Node, fired_singly: Counter[int], schedule: Settings, overlap: Settings
) -> None:
    jobs = [node.create(**merged(parts), **schedule, **overlap)[0] for parts in product(POLICIES, WINDOWS, DEADLINES)]
    node.advance(15_000)
    for _ in range(12):
        fire_all(node)
        node.advance(500)
    assert set(fired_singly.values()) == {1}
    assert all(node.skipped(job) for job in fired_singly)
    assert all(node.job(job).scheduled_for_ms >= START_MS + 20_000 for job in jobs)


@pytest.mark.parametrize("overlap", OVERLAPS[:2], ids=["skip", "allow"])
def test_jobs_that_stay_late_by_less_than_a_tick_never_fire_singly(
    node: Node, fired_singly: Counter[int], overlap: Settings
) -> None:
    runs_all: list[int] = []
    for parts in product(POLICIES, WINDOWS, [*DEADLINES, {"start_deadline_ms": 1_000}]):
        jobs = node.create(**merged(parts), **overlap, every_ms=2_000)
        runs_all += jobs if parts[0].items() >= ALL.items() else []
    node.advance(1_500)
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(3):
        assert node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=1_000)).count == 72
        # A missed tick that waits its turn fires singly, so the runs of such jobs end in time.
        leased = node.lease(session)
        node.ack(leased.token, [one for one in leased.executions if node.execution(one).job in runs_all])
        node.advance(2_000)
    assert not fired_singly


@pytest.mark.parametrize("schedule", SCHEDULES, ids=["interval", "cron"])
def test_one_fire_skips_all_expired_ticks_and_runs_the_next(node: Node, schedule: Settings) -> None:
    (job,) = node.create(**ALL, **schedule, due_ms=START_MS + 2_000, start_deadline_ms=5_000)
    node.advance(105_000)
    node.fire()
    assert node.skipped(job) == [(START_MS + 2_000, START_MS + 100_000, 50, execution_pb2.SKIP_REASON_START_DEADLINE)]
    assert [one.scheduled_for_ms for one in node.executions_of(job)] == [START_MS + 102_000]


def history(node: Node, seed: int) -> list[object]:
    """Runs jobs with any settings through stops, short delays, pauses and overlaps."""
    chance = random.Random(seed)
    overlaps = [*OVERLAPS, ALLOW | {"overlap_limit": 2}, {"overlap": job_pb2.OVERLAP_POLICY_QUEUE}]
    short: list[Settings] = [{}, {}, {}, {"catch_up_window_ms": 1_200}, {"start_deadline_ms": 1_200}]
    axes = POLICIES, WINDOWS, DEADLINES, overlaps, SCHEDULES, JITTERS, short
    jobs = [node.create(**merged(map(chance.choice, axes)))[0] for _ in range(80)]
    session = node.open_session(ttl_ms=3_600_000)
    found: list[object] = []
    for delay_ms in chance.sample((15_000, 7_000, 3_500, 2_000, 1_500, 1_500, 500, 500, 500), 9):
        paused = chance.sample(jobs[:30], 8)
        node.batch(*(command_pb2.PauseJob(job=job) for job in paused))
        node.advance(delay_ms)
        node.batch(*(command_pb2.ResumeJob(job=job) for job in paused))
        fire_all(node)
        found.append(sorted(node.table("due")))
        # A pause sets this flag too, and a batch does not clear it for a tick that is on time.
        flagged = [key[-keys.ID_BYTES :] for key, _ in node.table("meta") if key.startswith(META_KEEP_TICKS)]
        found.append({*map(keys.unpack_id, flagged)} - {*jobs[:30]})
        found.append([row for row in node.table("extras") if row[0][keys.ID_BYTES] == keys.EXTRA_PACED])
        if chance.random() < 0.5:
            node.tick()
        if chance.random() < 0.5:
            while len((leased := node.lease(session)).executions):
                node.ack(leased.token, leased.executions)
    node.check()
    runs = [[(one.scheduled_for_ms, one.fired_ms, one.status) for one in node.executions_of(job)] for job in jobs]
    return [*found, *runs, node.table("skipped")]


@pytest.mark.suite("long")
@pytest.mark.parametrize("expires_singly", [False, True])
@pytest.mark.parametrize("seed", seeds(2, 12))
def test_late_jobs_run_and_skip_the_same_ticks_as_they_do_singly(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expires_singly: bool, seed: int
) -> None:
    """With `expires_singly`, the reference also skips expired ticks and executions one at a time."""
    found = history(node, seed)
    reference = Node(tmp_path / "reference")
    monkeypatch.setattr(FirePlan, "_find_ticks", lambda plan: plan.fires_singly.fill(True))
    if expires_singly:
        # Returning the first tick skips no range.
        monkeypatch.setattr(start_deadline, "skip_expired_ticks", lambda *arguments: arguments[-2])
        monkeypatch.setattr(start_deadline, "_TIMERS_AT_ONCE", 1)
    assert found == history(reference, seed)
    reference.machine.close()
