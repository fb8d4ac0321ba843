"""Nodes start on stores that the benchmarks have filled for them."""

from pathlib import Path

import pytest

from bench.idle import register
from bench.registry import measure
from tests.cluster.harness import Cluster

JOBS = 2_000


def test_a_new_cluster_takes_over_the_store_that_all_its_nodes_were_given(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "cluster")
    try:
        register(cluster, JOBS, tmp_path / "registry")
        cluster.start()
        assert {status.jobs for status in cluster.statuses().values()} == {JOBS}
        cluster.wait_equal_digests()
    finally:
        cluster.close()


def test_a_registry_grows_from_one_measurement_to_the_next(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.registry.RESTARTS", 1)
    for jobs in (JOBS, 2 * JOBS):
        measured = measure(tmp_path, tmp_path / "node", jobs, due=JOBS // 10)
        assert measured["jobs"] == jobs
        assert measured["restart_s"] > 0
