"""A send has the same effect on its fast path as on the ordinary one, whatever the node does."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.celery import broker as brokers
from raftsched.celery.broker import Broker
from raftsched.celery.options import Options
from raftsched.client import PermissionDenied
from raftsched.client.transport.send_streams import is_one_success
from raftsched.v1.job_pb2 import CreateOutcome, SendJobsResponse
from tests.unit.client.scripted_jobs import JobsNode, hang, refusal
from tests.waiting import DEADLINE_S

HEADERS = {"task": "shop.add", "id": "4711", "eta": "2030-01-01T00:00:00"}
MESSAGE = {"body": "[]", "content-type": "application/json", "headers": HEADERS, "properties": {"priority": 3}}


@pytest.fixture
async def node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[JobsNode]:
    monkeypatch.setattr(JobsNode, "has_streams", True)
    # A busy machine must not decide which path a send takes.
    for name in ("_QUICK_SEND_S", "_QUICK_FOR_S", "_QUICK_TIMEOUT_S"):
        monkeypatch.setattr(brokers, name, DEADLINE_S)
    async with JobsNode() as node:
        yield node


@pytest.fixture
async def broker(node: JobsNode) -> Broker:
    """It has made one send, so the next one tries the fast path."""
    broker = Broker("raftsched://", Options((node.address,), send_timeout=DEADLINE_S))
    await asyncio.to_thread(broker.send, MESSAGE, "mail", "first")
    return broker


async def test_both_paths_send_the_same_job(node: JobsNode, broker: Broker) -> None:
    await asyncio.to_thread(broker.send, MESSAGE, "mail", "second")
    ((_, (ordinary, fast)),) = node.send_streams
    assert ordinary.timeout_ms
    assert not fast.timeout_ms
    job = fast.sends[0].request.job
    assert job == ordinary.sends[0].request.job
    assert (job.handler, job.queue, job.priority, job.labels["celery.id"]) == ("shop.add", "mail", 3, "4711")
    assert (job.WhichOneof("schedule"), job.run_at.ToJsonString()) == ("run_at", "2030-01-01T00:00:00Z")


@pytest.mark.parametrize("fault", ["hang", "unavailable"])
async def test_a_failed_fast_send_is_repeated_with_its_request_id(
    node: JobsNode, broker: Broker, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if fault == "hang":
        monkeypatch.setattr(brokers, "_QUICK_TIMEOUT_S", 0.05)
    node.script.append(hang if fault == "hang" else refusal(grpc.StatusCode.UNAVAILABLE, "NO_QUORUM"))
    await asyncio.to_thread(broker.send, MESSAGE, "mail", "second")
    first, *others = [request.request_id for request in node.requests]
    assert (first, set(others), len(node.jobs)) == ("first", {"second"}, 2)
    assert len(others) >= 2


async def test_a_refusal_reaches_the_caller(node: JobsNode, broker: Broker) -> None:
    node.script.extend([refusal(grpc.StatusCode.PERMISSION_DENIED, "PERMISSION_DENIED")] * 2)
    with pytest.raises(PermissionDenied):
        await asyncio.to_thread(broker.send, MESSAGE, "mail", "second")
    assert len(node.jobs) == 1


@given(st.lists(st.booleans(), max_size=3), st.integers(0, 2**64 - 1), st.text(max_size=200))
def test_only_a_single_success_is_recognized_without_parsing(successes: list[bool], number: int, text: str) -> None:
    created = CreateOutcome(created={"job": {"id": number}, "index": number})
    outcomes = [created if is_success else CreateOutcome(error={"message": text}) for is_success in successes]
    assert is_one_success(SendJobsResponse(outcomes=outcomes).SerializeToString()) == (successes == [True])
