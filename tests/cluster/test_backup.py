"""A backup of a cluster under load is restored as a new cluster, which resumes from the point of the backup."""

import json
import shutil
from pathlib import Path

import pytest

from raftsched.node import removal_note
from raftsched.v1 import execution_pb2, job_pb2
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.load import start_load, wait_completed
from tests.waiting import until

NEW = "restored"


def restored(backup: Path, directory: Path) -> Cluster:
    """Restores the backup to three nodes of a new cluster with `raftsched restore`, and returns it unstarted."""
    cluster = Cluster(directory)
    for number in cluster.nodes:
        config = directory / f"node-{number}.toml"
        config.write_text(f'cluster_id = "{NEW}"\n{config.read_text()}')
        command("restore", backup, "--data", cluster.data_dir(number), "--id", number, "--cluster-id", NEW)
    return cluster


def test_a_backup_under_load_becomes_a_new_cluster(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start_worker("worker-1")
    ledger = start_load(cluster, seconds=6)
    long_job = ledger.batch({"long": 0}, sleep_ms=600_000)[0]
    wait_completed(ledger, 100)
    executing = until(lambda: cluster.api.executions(long_job), "the long job was leased")[0]
    confirmed = {key: entry.job_id for key, entry in ledger.entries.items() if entry.job_id}

    file = tmp_path / "cluster.backup"
    made = command("cluster", "backup", "--json", file, nodes=cluster.addresses.values()).document
    assert made["jobs"] >= len(confirmed)
    ledger.batch({"after the backup": 0})
    ledger.cancel_recurring()

    new = restored(file, tmp_path / "new")
    try:
        new.start()
        verification = command("cluster", "verify", "--json", nodes=new.addresses.values()).document
        assert {node["verdict"] for node in verification["nodes"]} == {"SAME"}
        assert {status.cluster_id for status in new.statuses().values()} == {NEW}

        there = {job.id: job for job in new.api.list_jobs()}
        for key, job_id in confirmed.items():
            assert json.loads(there[job_id].payload)["key"] == key
        assert not any(b"after the backup" in job.payload for job in there.values())

        # The old worker's session expires in the new cluster, and its execution is then leased again.
        new.start_worker("new-worker")
        assert new.api.executions(long_job)[0].id == executing.id
        until(lambda: is_leased_again(new, long_job, executing), "what was leased is leased again")
        # Recurring jobs continue. Any node of the new cluster may dispatch them, depending on the worker's credit.
        run_before = {key: count_ended(new, confirmed[key]) for key in ("every-tick", "latest-tick")}
        until(
            lambda: all(count_ended(new, confirmed[key]) > count for key, count in run_before.items()),
            "recurring jobs run again",
        )
        assert owners_of(new) <= set(new.nodes)
        new.wait_equal_digests()
    finally:
        new.close()


@pytest.mark.suite("short")
def test_a_backup_from_the_last_surviving_node_becomes_a_new_cluster(cluster: Cluster, tmp_path: Path) -> None:
    ledger = Ledger(cluster)
    jobs = ledger.batch({f"job {number}": 0 for number in range(20)})
    cluster.wait_equal_digests()
    survivor = cluster.leader()
    lost = [node for number, node in cluster.nodes.items() if number != survivor]
    for node in lost:
        node.kill()
    until(lambda: not cluster.node(survivor).status().has_quorum, "the node that is left knows that it is alone")

    file = tmp_path / "last.backup"
    nodes = list(cluster.addresses.values())
    command("cluster", "backup", "--timeout", "1s", file, nodes=nodes, exit_code=5)
    printed = command("cluster", "backup", "--without-quorum", "--json", file, nodes=nodes).output
    document, _ = printed.split("warning: no majority")
    made = json.loads(document)
    assert (made["node"], made["jobs"]) == (survivor, len(jobs))
    assert (made["stored_jobs"], made["access_mode"]) == (len(jobs), "OPEN")

    new = restored(file, tmp_path / "new")
    # One restored node suffices.
    for number in (1, 3):
        shutil.rmtree(new.data_dir(number))
    try:
        new.nodes[1].start()
        until(lambda: new.status(1), "the empty node responds")
        refused = command(
            "cluster", "backup", "--without-quorum", tmp_path / "no", nodes=[new.addresses[1]], exit_code=5
        )
        assert "has lost its state" in " ".join(refused.output.split())
        for number in (2, 3):
            new.nodes[number].start()
        new.wait_serving()
        assert {job.id for job in new.api.list_jobs()} == set(jobs)

        # A late restore has a higher index than the running cluster, but lacks its entries.
        late = new.nodes[3]
        late.kill()
        shutil.rmtree(new.data_dir(3))
        command("restore", file, "--data", new.data_dir(3), "--id", 3, "--cluster-id", NEW)
        late.start()
        until(lambda: not late.alive, "the node that was restored late stops")
        assert "has begun without that restore" in late.tail()
    finally:
        new.close()
    for node in lost:
        node.start()


@pytest.mark.soak
def test_a_removed_node_makes_no_backup(cluster: Cluster, tmp_path: Path) -> None:
    nodes = list(cluster.addresses.values())
    # The node is down, so its log never gets the entry of its removal.
    cluster.nodes[3].kill()
    command("cluster", "remove", 3, nodes=nodes)
    cluster.nodes[3].start()
    until((note := cluster.data_dir(3) / removal_note.NAME).exists, "node 3 knows its removal")
    for number in (1, 2):
        cluster.nodes[number].kill()
    backup = ("cluster", "backup", "--without-quorum", tmp_path / "last.backup")
    for named in (nodes, [cluster.addresses[3]]):
        assert "since its removal" in " ".join(command(*backup, nodes=named, exit_code=5).output.split())
    cluster.nodes[3].kill()
    cluster.nodes[3].start()
    until(cluster.node(3).status, "node 3 responds")
    assert note.name in command(*backup, nodes=nodes, exit_code=5).output
    assert not (tmp_path / "last.backup").exists()
    note.unlink()
    assert "may even have been removed" in command(*backup, nodes=nodes).output
    cluster.exclude(3)
    for number in (1, 2):
        cluster.nodes[number].start()


def is_leased_again(cluster: Cluster, job_id: int, before: execution_pb2.Execution) -> bool:
    (now,) = cluster.api.executions(job_id)
    leased = (execution_pb2.EXECUTION_STATE_LEASED, execution_pb2.EXECUTION_STATE_RUNNING)
    return now.state in leased and now.token > before.token


def count_ended(cluster: Cluster, job_id: int) -> int:
    succeeded = execution_pb2.EXECUTION_STATE_SUCCEEDED
    return sum(execution.state == succeeded for execution in cluster.api.executions(job_id))


def owners_of(cluster: Cluster) -> set[int]:
    return set(next(iter(cluster.statuses().values())).shard_owners)


def test_nodes_of_the_old_cluster_and_of_the_new_refuse_each_other(cluster: Cluster, tmp_path: Path) -> None:
    Ledger(cluster).recurring("tick", 1, catch_up=job_pb2.CATCH_UP_POLICY_LATEST)
    file = tmp_path / "cluster.backup"
    command("cluster", "backup", file, nodes=cluster.addresses.values())
    stray = tmp_path / "stray"
    command("restore", file, "--data", stray, "--id", 2, "--cluster-id", NEW)
    victim = cluster.nodes[2]
    victim.terminate()
    # An operator mixes up data directories. The node refuses the directory under the old cluster id. Under the new
    # cluster id it starts, but the old nodes refuse it.
    config = cluster.directory / "node-2.toml"
    settings = config.read_text()
    config.write_text(settings.replace(str(cluster.data_dir(2)), str(stray)))
    victim.start()
    until(lambda: not victim.alive, "the directory of another cluster is refused")
    assert f"belongs to node 2 of cluster '{NEW}'" in victim.tail()

    config.write_text(f'cluster_id = "{NEW}"\n{config.read_text()}')
    victim.start()
    until(lambda: "refuse" in victim.tail(200) or "cluster" in cluster.nodes[1].tail(5), "the nodes refuse each other")
    status = until(lambda: cluster.node(2).status(), "the stray node responds")
    assert not status.has_quorum

    victim.kill()
    config.write_text(settings)
    victim.start()
    cluster.wait_serving()
