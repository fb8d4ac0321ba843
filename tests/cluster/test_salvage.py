"""An entry stops a cluster, and docs/operating/salvage.md leads to a new one that has every confirmed job."""

import re
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import RaftschedError, SyncClient
from tests.cluster import faulty_node
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.runbooks import blocks_of, files_in, follow
from tests.waiting import until


def test_the_manual_leads_from_a_failing_entry_to_a_running_cluster(tmp_path: Path) -> None:
    salvage, restore, start = blocks_of("salvage.md")
    with closing(Cluster(tmp_path / "cluster", drain_grace_s=0)) as cluster, faulty_node.with_bug():
        for node in cluster.nodes.values():
            node.command[2] = faulty_node.__name__
        leader = cluster.start().leader()
        refusal = command("salvage", tmp_path / "early", "--data", cluster.data_dir(1), exit_code=1)
        assert "another process uses" in refusal.output
        with SyncClient([cluster.addresses[leader]]) as client:
            confirmed = {client.create("record", payload={"key": str(number)}).id for number in range(20)}
        with SyncClient([cluster.addresses[leader]], timeout_s=2) as client, pytest.raises(RaftschedError):
            client.create("record", payload=faulty_node.POISON)
        until(lambda: sum(node.alive for node in cluster.nodes.values()) <= 1, "the majority has stopped")
        assert until(lambda: cluster.nodes[leader].exit_code, "the leader has stopped") == 1
        (failed,) = re.findall(
            r"error: entry (\d+) cannot be applied.*raftsched salvage.*salvage\.md", cluster.nodes[leader].tail(), re.S
        )

        ends, before = {}, files_in(cluster.data_dir(leader))
        for number in cluster.nodes:
            report = follow(salvage, cluster, number, {"/backups/node-1": tmp_path / str(number)})
            ends[number] = [*map(int, re.findall(r"end of log +term (\d+), entry (\d+)", report)[0])]
            if number == leader:
                assert f"{failed}: ZeroDivisionError('an injected bug')" in report
                assert re.search(rf"^{failed} .* yes +1 create", report, re.M), report
        assert files_in(cluster.data_dir(leader)) == before

        for number in cluster.nodes:
            follow(restore, cluster, number, {"/backups/chosen": tmp_path / str(max(ends, key=ends.__getitem__))})
            settings = cluster.directory / f"node-{number}.toml"
            settings.write_text('cluster_id = "production-2"\n' + settings.read_text())
        for number in cluster.nodes:
            follow(start, cluster, number)
        cluster.wait_serving()
        assert {job.id for job in cluster.api.list_jobs()} == confirmed
        cluster.start_worker("worker")
        until(lambda: len({run.key for run in cluster.runs()}) == len(confirmed), "all jobs have run")
