"""The clocks of nodes and workers jump by an hour. No job runs early or twice, and firing does not stall."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path

import pytest

from raftsched.client import JobState, SyncClient
from tests.cluster.clocks import Clock, require_clocks
from tests.cluster.commands import command
from tests.cluster.harness import Cluster, Machine
from tests.cluster.ledger import Ledger
from tests.cluster.load import finish, start_load, wait_progress
from tests.waiting import TIMEOUT_SCALE, sleep_while, until

HOUR_S = 3_600
# This exceeds the session TTL, so leases would expire if their expiry depended on the clock that jumped.
JUMP_LASTS_S = 4.0
# The time until every node has learnt that a clock is correct again. Two wrong clocks at once would be a majority.
PROPAGATION_S = 1.5
# The normal gap between runs is two seconds. This bound allows for an election and a busy machine.
LONGEST_GAP_MS = 8_000


@pytest.fixture
def clocks(tmp_path: Path) -> dict[str, Clock]:
    require_clocks()
    names = ("node-1", "node-2", "node-3", "worker-1", "worker-2")
    return {name: Clock(tmp_path / "clocks" / name) for name in names}


@pytest.fixture
def cluster(tmp_path: Path, clocks: dict[str, Clock]) -> Iterator[Cluster]:
    machines = {number: Machine(environment=clocks[f"node-{number}"].environment) for number in (1, 2, 3)}
    with Cluster(tmp_path / "cluster", machines=machines).running() as cluster:
        yield cluster


def longest_gap_ms(ledger: Ledger) -> int:
    """Returns the longest gap between two starts of the job that recurs every two seconds."""
    starts = sorted(run.started_ms for run in ledger.cluster.runs() if run.key == "every-tick")
    return max(later - earlier for earlier, later in pairwise(starts))


def jump_each_clock(cluster: Cluster, clocks: dict[str, Clock], ledger: Ledger, jump_s: int) -> None:
    """Shifts the leader's clock for a while, and then those of a follower and of a worker in opposite directions."""
    leader = cluster.leader()
    clocks[f"node-{leader}"].set_offset(jump_s)
    # The leader steps down, because its wrong clock would otherwise become the replicated clock.
    until(lambda: cluster.leader() != leader, "another node leads")
    sleep_while("the old leader's clock is off", JUMP_LASTS_S)
    wait_progress(ledger, 5)
    clocks[f"node-{leader}"].set_offset(0)
    sleep_while("all clocks are right", PROPAGATION_S)

    follower = next(number for number in cluster.nodes if number not in (leader, cluster.leader()))
    clocks[f"node-{follower}"].set_offset(jump_s)
    clocks["worker-1"].set_offset(-jump_s)
    sleep_while("the clocks of a follower and of a worker are off", JUMP_LASTS_S)
    wait_progress(ledger, 5)
    for clock in clocks.values():
        clock.set_offset(0)
    sleep_while("all clocks are right", PROPAGATION_S)


def test_a_clock_that_jumps_by_an_hour_does_no_harm(cluster: Cluster, clocks: dict[str, Clock]) -> None:
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name, environment=clocks[name].environment)
    ledger = start_load(cluster, seconds=26)
    wait_progress(ledger, 10)
    for jump_s in (HOUR_S, -HOUR_S):
        jump_each_clock(cluster, clocks, ledger, jump_s)
        cluster.wait_serving()
    report = finish(ledger)
    # No lease ended because of a clock.
    assert report.extra_runs == 0
    assert longest_gap_ms(ledger) < LONGEST_GAP_MS * TIMEOUT_SCALE


@pytest.mark.soak
def test_schedules_resume_after_all_clocks_were_a_year_ahead(cluster: Cluster, clocks: dict[str, Clock]) -> None:
    def set_all_offsets(seconds: int) -> None:
        for clock in clocks.values():
            clock.set_offset(seconds)

    with SyncClient([*cluster.addresses.values()]) as client:
        tomorrow = datetime.now(UTC) + timedelta(days=1)

        def has_ticked(job_id: int, *, is_ahead: bool) -> bool:
            newest = next(client.executions(job_id), None)
            return newest is not None and (newest.scheduled_for > tomorrow) == is_ahead

        jobs = [client.create("h", every=timedelta(seconds=1), overlap="ALLOW").id]
        set_all_offsets(365 * 24 * HOUR_S)
        until(lambda: has_ticked(jobs[0], is_ahead=True), "the cluster follows the wrong clocks")
        sleep_while("the nodes exchange their clock readings", 2 * PROPAGATION_S)
        jobs.append(client.create("h", cron="* * * * * *", overlap="ALLOW").id)
        until(lambda: has_ticked(jobs[1], is_ahead=True), "the cron job runs by the wrong clocks")
        set_all_offsets(0)
        later = client.create("h", run_at=tomorrow)
        until(lambda: all(has_ticked(job, is_ahead=False) for job in jobs), "both schedules resume")
        assert client.get(later.id).state is JobState.SCHEDULED
    shown = command("cluster", "status", nodes=cluster.addresses.values()).output
    assert "clock set back by" in shown
    assert "ALARM" in shown
