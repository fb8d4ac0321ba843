"""A message becomes one job, whatever the node does."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime

import grpc
import pytest

from raftsched.celery import jobs
from raftsched.celery.broker import Broker
from raftsched.celery.options import Options
from raftsched.client import PermissionDenied
from tests.unit.client.scripted_jobs import JobsNode, refusal
from tests.waiting import DEADLINE_S

HEADERS = {"task": "shop.add", "id": "4711", "eta": "2030-01-01T00:00:00"}
MESSAGE = {"body": "[]", "content-type": "application/json", "headers": HEADERS, "properties": {"priority": 3}}


@pytest.fixture
async def node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[JobsNode]:
    monkeypatch.setattr(JobsNode, "has_streams", True)
    async with JobsNode() as node:
        yield node


@pytest.fixture
def broker(node: JobsNode) -> Broker:
    return Broker("raftsched://", Options((node.address,), priority_order="rabbitmq", send_timeout=DEADLINE_S))


def test_a_message_names_its_job() -> None:
    job = jobs.create_request(MESSAGE, Options((), priority_order="rabbitmq"), "mail", 0, "first").job
    assert (job.handler, job.queue, job.priority, job.labels["celery.id"]) == ("shop.add", "mail", 3, "4711")
    assert job.run_at.ToDatetime(UTC) == datetime(2030, 1, 1, tzinfo=UTC)


async def test_a_failed_send_is_repeated_with_its_request_id(node: JobsNode, broker: Broker) -> None:
    node.script.append(refusal(grpc.StatusCode.UNAVAILABLE, "NO_QUORUM"))
    await asyncio.to_thread(broker.create, broker.request_for(MESSAGE, "mail", "first"))
    assert ({request.request_id for request in node.requests}, len(node.jobs)) == ({"first"}, 1)
    assert len(node.requests) >= 2


async def test_a_refusal_reaches_the_caller(node: JobsNode, broker: Broker) -> None:
    node.script.append(refusal(grpc.StatusCode.PERMISSION_DENIED, "PERMISSION_DENIED"))
    with pytest.raises(PermissionDenied):
        await asyncio.to_thread(broker.create, broker.request_for(MESSAGE, "mail", "first"))
    assert not node.jobs
