"""Large jobs on real nodes: plain stubs, REST, and slow links between the nodes."""

import base64
import http.client
import json
import os
import socket
import uuid
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import pytest

from raftsched.client import SyncClient
from raftsched.model.limits import PAYLOAD_MAX_BYTES
from raftsched.v1 import job_pb2, job_pb2_grpc
from tests.cluster.harness import Cluster
from tests.cluster.raw_worker import RawWorker

LARGEST = os.urandom(PAYLOAD_MAX_BYTES)


def test_plain_stubs_work_beside_a_large_job(shared_cluster: Cluster) -> None:
    address, queue = shared_cluster.addresses[1], uuid.uuid4().hex
    with grpc.insecure_channel(address) as channel, SyncClient([address]) as client:
        stub = job_pb2_grpc.JobServiceStub(channel)
        jobs = [job_pb2.Job(handler="h", queue=queue, delay={}, payload=one) for one in (LARGEST, b"small")]
        large, small = (stub.CreateJob(job_pb2.CreateJobRequest(job=job), timeout=30).job.id for job in jobs)
        listed = stub.ListJobs(job_pb2.ListJobsRequest(filter={"queue": queue}), timeout=30).jobs
        assert {job.id: job.omitted_payload_bytes for job in listed} == {large: PAYLOAD_MAX_BYTES, small: 0}
        with RawWorker(shared_cluster.node(1)) as worker:
            worker.hello("plain", queue)
            worker.credit(10)
            lease = worker.lease()
            assert lease.job_ids == [small]
            worker.ack(lease.token, *lease.execution_ids)
            assert "accepts payloads above 256 KiB" in client.get(large, linearizable=True).wait_reason
            assert "start a worker with this handler that accepts large payloads" in str(client.explain(large)).lower()
        client.cancel(large)


def test_rest_takes_the_largest_payload_and_refuses_more_before_the_upload(shared_cluster: Cluster) -> None:
    url = urlsplit(shared_cluster.http_url(1))
    body = json.dumps({"handler": "h", "delay": "3600s", "payload_base64": base64.b64encode(LARGEST).decode()}).encode()
    for size, statuses in ((len(body), [b"100", b"201"]), (20 << 20, [b"413"])):
        with socket.create_connection((url.hostname, url.port), 30) as connection, connection.makefile("rb") as reader:
            head = f"POST /api/jobs HTTP/1.1\r\nHost: {url.netloc}\r\nExpect: 100-continue\r\n"
            connection.sendall(f"{head}Content-Length: {size}\r\n\r\n".encode())
            for status in statuses:
                assert reader.readline().split()[1] == status
                text = reader.read(int(http.client.parse_headers(reader).get("Content-Length", 0)))
                connection.sendall(body if status == b"100" else b"")
    assert b"store the data elsewhere" in text


@pytest.mark.soak
def test_an_entry_that_takes_longer_than_an_election_timeout_causes_none(tmp_path: Path) -> None:
    with Cluster(tmp_path, breakable_links=True).running() as cluster:
        leader = cluster.leader()
        term = cluster.statuses()[leader].term
        cluster.links.throttle(1_300_000)
        with SyncClient([cluster.addresses[leader % 3 + 1]]) as client:
            client.create("h", delay=3_600, payload=LARGEST)
        assert {status.term for status in cluster.statuses().values()} == {term}
