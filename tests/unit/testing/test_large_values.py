"""The largest payloads and results pass every way in and out."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import Context, InvalidField, JobSpec, Node, Worker
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.model.limits import PAYLOAD_MAX_BYTES, SMALL_RESULT_MAX_BYTES, STEP_RESULT_MAX_BYTES
from raftsched.outbox import table
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster

LARGEST = os.urandom(PAYLOAD_MAX_BYTES)
app = Worker()


@app.handler("echo")
def echo(_context: Context, payload: bytes) -> bytes:
    return payload


@app.handler("follow")
async def follow(context: Context, _payload: bytes) -> bytes:
    return await context.aget_upstream_result("first")


@app.task
def shout(text: str) -> str:
    return text.upper()


@app.handler("parent")
def parent(context: Context, _payload: bytes) -> list[int]:
    children = context.spawn([JobSpec("echo", payload=one) for one in (b"a", LARGEST, b"bc")])
    context.wait()
    return [len(result) for result in children.results()]


@app.handler("step")
def step(context: Context, _payload: bytes) -> None:
    context.step("large", lambda: "a" * STEP_RESULT_MAX_BYTES)


@pytest.fixture
def local() -> Iterator[LocalCluster]:
    with LocalCluster(app) as cluster:
        yield cluster


@pytest.mark.suite("long")
def test_each_call_takes_the_largest_payload(local: LocalCluster) -> None:
    client = local.client
    client.create("echo", key="k")
    assert client.create("echo", key="k", payload=LARGEST).merged
    client.create_many([JobSpec("echo", payload=LARGEST)])
    client.create_workflow(
        [Node("first", JobSpec("echo", payload=LARGEST)), Node("second", JobSpec("follow"), depends_on=["first"])]
    )
    client.ensure_job(JobSpec("echo", name="ensured", cron="@yearly", payload=LARGEST[::-1]))
    client.trigger("ensured", payload=LARGEST)
    client.update("ensured", payload=LARGEST)
    client.trigger("ensured", ignore_overlap=True)
    assert [ran.result == LARGEST for ran in local.run_until_idle()] == [True] * 6
    listed = {(job.payload, job.omitted_payload_bytes) for job in client.list(handler="echo")}
    assert listed == {(b"", PAYLOAD_MAX_BYTES)}


@pytest.mark.suite("long")
def test_tasks_and_children_may_be_large_but_not_steps_and_signals(local: LocalCluster) -> None:
    sent, job = shout.send(text := "a" * 4_000_000), local.client.create("parent")
    with pytest.raises(InvalidField, match="65,536"):
        local.client.signal(job.id, "large", bytes(SMALL_RESULT_MAX_BYTES + 1))
    local.run_until_idle()
    assert local.sent(shout) == [{"text": text}]
    assert sent.result() == text.upper()
    assert local.client.wait_value(job) == [1, PAYLOAD_MAX_BYTES, 2]
    local.client.create("step")
    with pytest.raises(PlainFailure, match="at most 1,048,576"):
        local.run_until_idle()


def test_a_relay_reads_few_large_rows_at_once(
    local: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table, "ROUND_BYTES", PAYLOAD_MAX_BYTES)
    engine, outbox = sql.create_engine(f"sqlite:///{tmp_path}/shop.db"), Outbox(metadata := sql.MetaData())
    metadata.create_all(engine)
    with engine.begin() as connection:
        outbox.add(connection, *[JobSpec("echo", payload=LARGEST)] * 2)
    statements: list[str] = []
    sql.event.listen(engine, "before_cursor_execute", lambda _connection, _cursor, text, *_: statements.append(text))
    assert outbox.relay(engine, local.client).hand_over() == 2
    engine.dispose()
    assert sum(text.startswith("UPDATE") for text in statements) == 2
    assert [job.payload == LARGEST for job in local.jobs()] == [True] * 2
