"""A message's job keeps the order, the priority and the secrets that the application expects."""

import json
import zlib
from typing import Any

import pytest

from raftsched.celery import jobs, messages, priorities, refusals
from raftsched.celery.declarations import LazyDeclaration
from raftsched.celery.options import read_options
from raftsched.client import InvalidField
from raftsched.v1.job_pb2 import Job

URL = "raftsched://a:7100"


def job_of(query: str = "", body: object = ([], {}, {}), **properties: object) -> Job:
    headers = {"task": "shop.add", "id": "4711", "argsrepr": properties.get("argsrepr", repr(body)[:100])}
    message = {"body": json.dumps(body), "content-type": "application/json", "headers": headers}
    options = read_options(f"{URL}?{query}", {}, False)
    return jobs.create_request(message | {"properties": properties}, options, "mail", 0, "first").job


def test_tasks_start_in_their_order_unless_they_ask_for_fair_shares() -> None:
    assert (job_of().fifo, job_of("fair_shares=true").fifo) == (True, False)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("priority_order=rabbitmq", [0, 2, 3, 9]),
        ("priority_order=redis", [9, 9, 6, 0]),
        ("queue_order_strategy=priority", [9, 9, 6, 0]),
        ("priority_steps=0,1,2,3,4", [9, 7, 6, 5]),
    ],
)
def test_priorities_have_the_stated_order(query: str, expected: list[int]) -> None:
    assert [job_of(query, priority=priority).priority for priority in (0, 2, 3, 9)] == expected


@pytest.mark.parametrize("query", ["", "queue_order_strategy=round_robin&sep=:"])
def test_a_priority_without_a_stated_order_is_refused(query: str) -> None:
    assert job_of(query, priority=0).priority == 0
    with pytest.raises(InvalidField, match="priority_order=redis"):
        job_of(query, priority=1)


def test_a_priority_above_nine_gets_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    priorities._warn_once.cache_clear()
    assert job_of("priority_order=rabbitmq", priority=10).priority == 9
    assert "x-max-priority" in caplog.text


def test_only_a_worker_with_several_queues_refuses_their_strict_order() -> None:
    refusals.check_queue_order("priority", 1)
    refusals.check_queue_order("round_robin", 2)
    with pytest.raises(InvalidField, match="queue_order_strategy"):
        refusals.check_queue_order("priority", 2)


@pytest.mark.parametrize("size", [0, 50_000, 3_500_000])
@pytest.mark.parametrize(
    ("query", "embedded", "properties"),
    [
        ("", {}, {"argsrepr": "(…)"}),
        ("hide_arguments=true", {}, {}),
        ("", {"chain": [{"options": {"kwargsrepr": "{…}"}}]}, {}),
    ],
)
def test_hidden_arguments_reach_only_the_worker(
    size: int, query: str, embedded: dict[str, Any], properties: dict[str, Any]
) -> None:
    body = [["x" * (size + 100 * bool(embedded)), "sesame"], {}, embedded]
    job = job_of(query, body, **properties)
    assert b"sesame" not in job.payload
    assert job.retention.max_age.seconds == 60
    message = messages.decode(job.payload)
    is_compressed = "compression" in message["headers"]
    assert json.loads(zlib.decompress(message["body"]) if is_compressed else message["body"]) == body


@pytest.mark.parametrize(("query", "seconds"), [("", 0), ("keep_for=5", 5), ("keep_for=0", 0)])
def test_a_finished_job_has_the_clusters_retention_by_default(query: str, seconds: int) -> None:
    assert job_of(query).retention.max_age.seconds == seconds


def test_a_declaration_counts_once_and_only_on_demand() -> None:
    lengths = [7, 25]
    answer = LazyDeclaration("mail", lengths.pop)
    assert (answer.queue, answer[0], len(lengths)) == ("mail", "mail", 2)
    assert (answer.message_count, answer[1], [*answer]) == (25, 25, ["mail", 25, 0])
