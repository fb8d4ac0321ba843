"""Workers are killed and frozen while they run jobs. Other workers get the jobs once the session has expired."""

from collections import Counter
from pathlib import Path

import pytest

from raftsched.client import ExecutionState, SyncClient
from raftsched.v1 import execution_pb2, job_pb2
from tests.cluster.harness import SESSION_TTL_MS, Cluster
from tests.cluster.ledger import Ledger, recorded_job, timestamp
from tests.cluster.load import ALLOWANCE_MS, finish, start_load, wait_completed
from tests.cluster.processes import now_ms
from tests.waiting import until

COUNT = 20
BACKLOG = 10_000


@pytest.fixture
def block_file(tmp_path: Path) -> Path:
    """A file that blocks handlers until the test removes it, so that no run ends before the fault."""
    file = tmp_path / "block"
    file.touch()
    return file


def start_long_runs(cluster: Cluster, **behaviour: int | str) -> Ledger:
    """Creates COUNT jobs, and waits until the only worker has started all of them."""
    ledger = Ledger(cluster)
    due_ms = now_ms() + 300
    ledger.batch({f"long-{index}": due_ms for index in range(COUNT)}, **behaviour)
    until(lambda: len(cluster.runs()) == COUNT, "all have begun")
    return ledger


@pytest.mark.suite("short")
def test_a_killed_workers_executions_run_again_on_another_worker(single_node: Cluster, block_file: Path) -> None:
    doomed = single_node.start_worker("doomed")
    ledger = start_long_runs(single_node, blocked_by=str(block_file))
    doomed.kill()
    block_file.unlink()
    single_node.start_worker("second")
    until(ledger.one_offs_done, "all have run on the other worker", 40.0)
    single_node.wait_drained()

    report = ledger.check(ALLOWANCE_MS)
    assert report.extra_runs == COUNT
    for entry in ledger.entries.values():
        (execution,) = single_node.api.executions(entry.job_id)
        assert execution.state == execution_pb2.EXECUTION_STATE_SUCCEEDED
        # The crash of a worker is not a failure of the job.
        assert (execution.attempt, execution.lost_leases, execution.worker) == (1, 1, "second")


@pytest.mark.suite("short")
def test_a_worker_frozen_beyond_its_session_loses_its_leases_and_its_late_acks_do_not_count(
    cluster: Cluster, block_file: Path
) -> None:
    frozen = cluster.start_worker("frozen")
    ledger = start_long_runs(cluster, blocked_by=str(block_file))
    frozen.freeze()
    block_file.unlink()
    frozen_at_ms = now_ms()
    cluster.start_worker("second")
    until(ledger.one_offs_done, "all have run on the other worker", 40.0)
    assert now_ms() - frozen_at_ms >= SESSION_TTL_MS - 1_000, "leases ended before the session did"
    frozen.thaw()
    # The thawed worker opens a new session, and can run jobs again.
    ledger.batch({f"later-{index}": now_ms() + 300 for index in range(COUNT)})
    finish(ledger)

    for key, entry in ledger.entries.items():
        (execution,) = cluster.api.executions(entry.job_id)
        if key.startswith("long-"):
            assert execution.worker == "second"
    until(lambda: cluster.worker_names() >= {"frozen", "second"}, "the frozen worker has a session again")


def test_every_job_runs_though_workers_are_killed_one_after_the_other(cluster: Cluster) -> None:
    for name in ("worker-1", "worker-2", "worker-3"):
        cluster.start_worker(name)
    ledger = start_load(cluster, seconds=5)
    for name, completed in (("worker-1", 40), ("worker-2", 80)):
        wait_completed(ledger, completed)
        cluster.workers[name].kill()
        cluster.workers[name].start()
    finish(ledger)


def test_a_worker_finishes_its_running_executions_on_sigterm(single_node: Cluster) -> None:
    stopping = single_node.start_worker("stopping")
    ledger = start_long_runs(single_node, sleep_ms=1_500)
    assert stopping.terminate() == 0
    single_node.wait_drained()
    report = ledger.check(ALLOWANCE_MS)
    assert report.extra_runs == 0
    assert ledger.completed() == COUNT


def test_a_worker_that_stops_amid_a_backlog_loses_none_of_its_prefetched_leases(cluster: Cluster) -> None:
    jobs = [recorded_job(f"quick-{index}") for index in range(BACKLOG)]
    for job in jobs:
        job.run_at.CopyFrom(timestamp(now_ms()))
    cluster.api.create_batch(jobs)
    stopping = cluster.start_worker("stopping")
    until(lambda: len(cluster.runs()) > BACKLOG // 10, "the worker is prefetching")
    assert stopping.terminate() == 0
    cluster.start_worker("second")
    cluster.wait_drained()
    with SyncClient(list(cluster.addresses.values())) as client:
        found = Counter((one.state, one.lost_leases) for one in client.find_executions(linearizable=True))
    assert found == {(ExecutionState.SUCCEEDED, 0): BACKLOG}
    assert len(cluster.runs()) == BACKLOG


@pytest.mark.soak
def test_runs_that_outlast_the_grace_period_lose_no_lease(cluster: Cluster, block_file: Path) -> None:
    stopping = cluster.start_worker("stopping", "--grace=1ms")
    ledger = start_long_runs(cluster, blocked_by=str(block_file))
    assert stopping.terminate() == 0
    block_file.unlink()
    cluster.start_worker("second")
    until(ledger.one_offs_done, "all have run on the other worker")
    cluster.wait_drained()
    assert ledger.check(ALLOWANCE_MS).extra_runs == 0
    for entry in ledger.entries.values():
        (execution,) = cluster.api.executions(entry.job_id)
        assert (execution.attempt, execution.lost_leases, execution.worker) == (1, 0, "second")


def test_a_job_with_an_unknown_handler_says_why_it_waits_and_other_jobs_still_run(single_node: Cluster) -> None:
    single_node.start_worker("worker-1")
    job = job_pb2.Job(handler="nobody.has-this", run_at=timestamp(now_ms()))
    job.retry.max_attempts = 1
    job_id = single_node.api.create(job).job.id
    (execution,) = until(
        lambda: [one for one in single_node.api.executions(job_id) if one.wait_reason], "it says why it waits"
    )
    assert "nobody.has-this" in execution.wait_reason
    ledger = Ledger(single_node)
    ledger.batch({f"after-{index}": now_ms() + 200 for index in range(10)})
    until(ledger.one_offs_done, "the others have run")
