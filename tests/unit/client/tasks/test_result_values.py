"""A result keeps its kind in every mode of a handler, and a task reads the results of plain handlers."""

from datetime import UTC, datetime
from typing import Any

import pytest

from raftsched.client import Client, Context, JobSpec, Node, Worker
from raftsched.client.messages.results import BytesResult, TextResult
from raftsched.client.tasks.codec import Codec
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S

VALUES = [None, "", b"", "12", b"12", 12]


async def give(context: Context, _payload: bytes) -> object:
    return VALUES[context.json()]


def pass_on(context: Context, _payload: bytes) -> object:
    return context.get_upstream_value("first")


@pytest.mark.suite("long")
@pytest.mark.parametrize("mode", ["thread", "process"])
async def test_a_value_passes_through_a_workflow_unchanged(address: str, mode: str) -> None:
    queue = f"values-{mode}"
    worker = Worker([address], queues=[queue], concurrency=1)
    worker.handler("give")(give)
    worker.handler("pass", process=mode == "process")(pass_on)
    async with Client([address]) as client, serving(worker):
        for number, value in enumerate(VALUES):
            first = JobSpec("give", run_at=datetime.now(UTC), queue=queue, payload=number)
            second = JobSpec("pass", name=f"{queue}-{number}", queue=queue)
            await client.create_workflow([Node("first", first), Node("second", second, depends_on=["first"])])
            assert await client.wait_value(f"{queue}-{number}", timeout=DEADLINE_S) == value


@pytest.mark.parametrize(
    ("annotation", "stored", "expected"),
    [
        (str, b'"a"', "a"),
        (str, b"no JSON", "no JSON"),
        (bytes, b'"-_8="', b"\xfb\xff"),
        (bytes, b'"+/8="', b"\xfb\xff"),
        (bytes, b"word", b"word"),
        (str | None, TextResult(), ""),
        (int, TextResult(b"12"), 12),
        (Any, TextResult(b"12"), "12"),
        (Any, TextResult(b"[1]"), [1]),
        (list[int], BytesResult(b"[1]"), [1]),
        (bytes, TextResult(b"word"), b"word"),
        (str, BytesResult(b"12"), "12"),
    ],
)
def test_a_task_reads_a_result_by_its_annotation(annotation: Any, stored: bytes, expected: object) -> None:
    def function() -> None: ...

    function.__annotations__["return"] = annotation
    assert Codec(function, "f").decode_result(stored) == expected
