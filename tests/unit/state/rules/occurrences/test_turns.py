"""Under the catch-up policy ALL, missed ticks run in turn, whatever the overlap policy."""

from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.limits import DAY_MS
from raftsched.state.rules.occurrences.turns import RECHECK_MS
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.state.support.firing_paths import on_both_paths
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.missed_ticks import fire_all, make, ran, skips

pytestmark = on_both_paths

SKIP, ALLOW, ALL = job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_ALLOW, job_pb2.CATCH_UP_POLICY_ALL
CATCH_UP, OVERLAP = execution_pb2.SKIP_REASON_CATCH_UP, execution_pb2.SKIP_REASON_OVERLAP
# The settings, and how many runs they let be ready at once.
POLICIES: dict[str, tuple[dict[str, Any], int]] = {
    "skip": ({"overlap": SKIP}, 1),
    "skip with jitter": ({"overlap": SKIP, "jitter_ms": 10_000}, 1),
    "replace": ({"overlap": job_pb2.OVERLAP_POLICY_REPLACE}, 1),
    "short queue": ({"overlap": job_pb2.OVERLAP_POLICY_QUEUE, "overlap_limit": 1}, 1),
    "two at once": ({"overlap": ALLOW, "overlap_limit": 2}, 2),
}


def behind(node: Node, minutes: int, *, cron: bool = True, **settings: Any) -> int:
    """Returns a job that has missed that many ticks, and has fired what it can."""
    job = make(node, cron=cron, catch_up=ALL, **settings)
    node.advance(minutes * MINUTE_MS + 30_000)
    fire_all(node)
    return job


def drain(node: Node) -> list[int]:
    """Finishes all runs without letting time pass. Returns how many were ready in each round."""
    session, sizes = node.open_session(ttl_ms=DAY_MS), []
    while (leased := node.lease(session)).executions:
        sizes.append(len(leased.executions))
        node.ack(leased.token, leased.executions)
        fire_all(node)
    return sizes


@pytest.mark.parametrize("cron", [False, True])
@pytest.mark.parametrize("policy", POLICIES)
def test_each_missed_tick_waits_for_a_place(node: Node, policy: str, cron: bool) -> None:
    settings, places = POLICIES[policy]
    job = behind(node, 6, cron=cron, **settings)
    node.drop_memory()
    assert drain(node) == [places] * (6 // places)
    assert (ran(node, job), skips(node, job)) == ([1, 2, 3, 4, 5, 6], [])


@pytest.mark.parametrize("policy", POLICIES)
def test_the_ticks_of_a_long_wait_run_too(node: Node, policy: str) -> None:
    job = behind(node, 4, **POLICIES[policy][0])
    node.advance(RECHECK_MS)
    fire_all(node)
    drain(node)
    assert (ran(node, job), skips(node, job)) == ([*range(1, 15)], [])


def test_a_job_stays_behind_by_at_most_its_limit(node: Node) -> None:
    job = behind(node, 2, overlap=SKIP, catch_up_limit=3)
    node.advance(5 * MINUTE_MS)
    drain(node)
    assert (ran(node, job), skips(node, job)) == ([1, 5, 6, 7], [(2, 4, 3, CATCH_UP)])


def test_a_waiting_tick_is_skipped_at_its_start_deadline(node: Node) -> None:
    job = behind(node, 2, overlap=SKIP, start_deadline_ms=2 * MINUTE_MS)
    node.lease(node.open_session(ttl_ms=DAY_MS))
    node.advance(2 * MINUTE_MS)
    fire_all(node)
    assert skips(node, job) == [(2, 2, 1, execution_pb2.SKIP_REASON_START_DEADLINE)]


def test_an_interval_between_the_runs_still_holds(node: Node) -> None:
    job = behind(node, 3, overlap=SKIP, catch_up_interval_ms=5_000)
    node.advance(5_000)
    fire_all(node)
    assert drain(node) == [1]
    node.advance(5_000)
    fire_all(node)
    assert (ran(node, job), skips(node, job)) == ([1, 2], [])


def test_a_pause_stops_the_waiting_ticks_until_the_resume(node: Node) -> None:
    job = behind(node, 3, overlap=SKIP)
    node.do(command_pb2.PauseJob(job=job))
    assert drain(node) == [1]
    node.do(command_pb2.ResumeJob(job=job))
    fire_all(node)
    assert (drain(node), ran(node, job)) == ([1, 1], [1, 2, 3])


def test_a_punctual_tick_still_obeys_the_overlap_policy(node: Node) -> None:
    job = make(node, cron=False, catch_up=ALL, overlap=SKIP)
    for _ in range(2):
        node.advance(MINUTE_MS)
        fire_all(node)
    assert skips(node, job) == [(2, 2, 1, OVERLAP)]


def test_the_previous_level_skips_the_missed_ticks(tmp_path: Path) -> None:
    node = Node(tmp_path, level=levels.LEVEL_8)
    assert skips(node, behind(node, 3, overlap=SKIP)) == [(2, 3, 2, OVERLAP)]
