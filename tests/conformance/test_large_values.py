"""Payloads and results of up to 4 MiB."""

import os
import uuid
from contextlib import closing

import pytest

from raftsched.client import Client, JobFailed
from raftsched.model.limits import PAYLOAD_MAX_BYTES, RESULT_MAX_BYTES
from raftsched.v1 import worker_pb2
from tests.cluster.links import Routes
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import StartCluster
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster


@rule("W49", "W50")
@pytest.mark.parametrize("bytes_per_s", [0, pytest.param(350_000, marks=pytest.mark.soak)])
async def test_the_largest_payload_and_result_need_one_lease(worker: list[str], node: str, bytes_per_s: int) -> None:
    """At the low rate, each direction takes longer than the session's TTL."""
    queue, payload = uuid.uuid4().hex, os.urandom(PAYLOAD_MAX_BYTES)
    with closing(Routes({1: node})) as routes:
        routes.throttle(bytes_per_s)
        async with Client([node]) as client, running(worker, routes.addresses, QUEUE=queue):
            too_large = await client.create("zeros", queue=queue, payload=str(RESULT_MAX_BYTES + 1))
            job = await client.create("echo", queue=queue, payload=payload)
            assert await client.wait_result(job, 2 * DEADLINE_S) == payload
            assert [(one.attempt, one.lost_leases) async for one in client.executions(job.id)] == [(1, 0)]
            with pytest.raises(JobFailed, match="store it elsewhere"):
                await client.wait_result(too_large, DEADLINE_S)


@rule("W49")
async def test_an_arriving_lease_is_held(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.connections[0].send(fragment=worker_pb2.Fragment(data=b"a", remaining_bytes=1, token=777))
        await cluster.until(lambda: cluster.held_tokens == [777])
        assert len(cluster.all_messages("fragment_receipt")) == 1


@rule("C25")
async def test_a_client_sends_the_largest_payload_and_refuses_more_by_itself(sdk: list[str], node: str) -> None:
    order = {"send": "echo", "queue": uuid.uuid4().hex, "kind": "text"}
    with closing(Routes({1: node})) as routes:
        async with Client([node]) as client, running([*sdk, "calls", "30000"], routes.addresses) as caller:
            job = int(await caller.call({**order, "value": "a" * PAYLOAD_MAX_BYTES}))
            assert len((await client.get(job, linearizable=True)).payload) == PAYLOAD_MAX_BYTES
            routes.stall_responses()
            refusal = await caller.call({**order, "value": "a" * (PAYLOAD_MAX_BYTES + 1)})
            assert refusal.replace("job.", "") == "error INVALID_FIELD payload"
