"""A node whose disk hangs reports that in its status, health checks and responses. The other nodes keep serving."""

from contextlib import closing
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from tests.cluster.commands import command
from tests.cluster.harness import Cluster, Machine
from tests.cluster.preloaded import compiled
from tests.cluster.rest import call, opened
from tests.waiting import until

JOB = {"handler": "report", "delay": "1d"}


def is_ready_by_grpc(address: str) -> bool:
    with grpc.insecure_channel(address) as channel:
        response = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=30)
    return response.status == health_pb2.HealthCheckResponse.SERVING


def test_a_node_is_stalled_while_its_disk_hangs(tmp_path: Path) -> None:
    """Tests both roles: a leader flushes on a background thread, but a follower with a fast disk on the core thread."""
    library, skip_reason = compiled(Path(__file__).with_name("hang_shim.c"))
    if skip_reason:
        pytest.skip(skip_reason)
    flags = {number: tmp_path / f"hangs-{number}" for number in (1, 2, 3)}
    machines = {
        number: Machine(environment={"LD_PRELOAD": str(library), "RAFTSCHED_TEST_HANG": str(flag)})
        for number, flag in flags.items()
    }
    with closing(Cluster(tmp_path / "cluster", machines=machines)) as cluster:
        cluster.start()
        urls = {number: cluster.http_url(number) for number in cluster.nodes}
        # The node leads in the first round, and follows in the second.
        hanging = cluster.leader()
        healthy, address = hanging % 3 + 1, cluster.addresses[hanging]

        def is_stalled() -> bool:
            call(urls[healthy], "POST /api/jobs", JOB)
            return (status := cluster.status(hanging)) is not None and "STALLED" in str(status)

        for _ in range(2):
            flags[hanging].touch()
            until(is_stalled, "the node knows that its disk hangs", every_s=0.3)
            until(lambda: cluster.leader() != hanging, "another node leads")
            until(lambda: not is_ready_by_grpc(address), "gRPC health says NOT_SERVING")
            for line, body in (("GET /readyz", None), ("POST /api/jobs", JOB)):
                with opened(urls[hanging], line, body) as response:
                    assert (response.status, b"NODE_NOT_READY" in response.read()) == (503, True)
            assert "STALLED" in command("cluster", "status", nodes=[address], exit_code=1).output
            flags[hanging].unlink()
            cluster.wait_serving()
            until(lambda: is_ready_by_grpc(address), "gRPC health says SERVING")
        cluster.wait_equal_digests()
