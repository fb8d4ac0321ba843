"""Sends each value of values.json between every pair of languages, and between each language and Python tasks."""

import base64
import json
import re
import uuid
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel

from raftsched.client import Client, Context, JobFailed, Worker
from raftsched.client.messages.results import EncodedResult
from raftsched.client.messages.trailers import trailer_data
from raftsched.v1 import execution_pb2
from tests.conformance.rules import rule
from tests.conformance.running import Program, running
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster

# Each value with its kind, in the notation of the programs. Bytes also travel inside JSON, as a field of a record.
PLAIN = [(one["kind"], one["value"]) for one in json.loads(Path(__file__).with_name("values.json").read_bytes())]
VALUES = PLAIN + [("record", {"name": "é", "data": value}) for kind, value in PLAIN if kind == "bytes"]
CALLS = ("calls", str(int(DEADLINE_S * 1_000)))


@dataclass
class Record:
    name: str
    data: bytes


class Visit(BaseModel):
    at: datetime
    note: str = "none"


class WithoutEncoding(EncodedResult):
    encoding = execution_pb2.RESULT_ENCODING_UNSPECIFIED


def native(kind: str, value: Any) -> Any:
    if kind == "record":
        return Record(value["name"], bytes.fromhex(value["data"]))
    return bytes.fromhex(value) if kind == "bytes" else value


def give_text(value: str) -> str:
    return value


def give_bytes(value: str) -> bytes:
    return bytes.fromhex(value)


async def give_json(value: Any) -> Any:
    return value


def give_record(value: dict[str, str]) -> Record:
    return Record(value["name"], bytes.fromhex(value["data"]))


def take_record(name: str, data: bytes) -> Any:
    return {"value": {"name": name, "data": data.hex()}}


def app_with_tasks(node: str, queue: str) -> Worker:
    """Returns an application whose tasks have the names and the behaviour of the programs' handlers."""
    app = Worker([node], queues=[queue])
    functions: list[Callable[..., Any]] = [give_text, give_bytes, give_json, give_record, take_record]
    for function in functions:
        app.task(name=function.__name__.replace("_", "."), queue=queue)(function)
    return app


@pytest.fixture
def queue() -> str:
    return f"values-{uuid.uuid4().hex}"


@pytest.fixture
async def client(node: str) -> AsyncIterator[Client]:
    async with Client([node]) as connected:
        yield connected


async def read(caller: Program, job: int | str, kind: str) -> Any:
    line = await caller.call({"read": str(job), "kind": kind})
    return line if line.startswith("error") else json.loads(line)["value"]


async def check_payloads(caller: Program, queue: str, values: list[tuple[str, Any]]) -> None:
    jobs = [
        await caller.call({"send": f"take.{kind}", "queue": queue, "kind": kind, "value": value})
        for kind, value in values
    ]
    assert [await read(caller, job, "json") for job in jobs] == [{"value": value} for _, value in values]


async def check_results(caller: Program, jobs: list[int]) -> None:
    assert [(kind, await read(caller, job, kind)) for job, (kind, _) in zip(jobs, VALUES, strict=True)] == VALUES


async def give_all(client: Client, queue: str) -> list[int]:
    return [(await client.create(f"give.{kind}", queue=queue, payload={"value": value})).id for kind, value in VALUES]


@pytest.mark.suite("sdks")
@rule("V1", "V2")
async def test_a_value_arrives_as_it_was_sent(
    worker: list[str], programs: dict[str, list[str]], node: str, client: Client, queue: str
) -> None:
    async with running(worker, [node], QUEUE=queue):
        jobs = await give_all(client, queue)
        for program in programs.values():
            async with running([*program, *CALLS], [node]) as caller:
                await check_payloads(caller, queue, VALUES)
                await check_results(caller, jobs)


@rule("V1")
async def test_a_large_integer_arrives_equal_or_is_refused(
    worker: list[str], node: str, client: Client, queue: str
) -> None:
    async with running(worker, [node], QUEUE=queue):
        job = await client.create("take.json", queue=queue, payload={"id": 2**53 + 1})
        try:
            seen = (await client.wait_result(job.id, DEADLINE_S)).decode()
        except JobFailed as error:
            seen = str(error)
    assert re.search(r'("id": ?|would round the integer )9007199254740993', seen), seen


@rule("V1")
async def test_a_worker_reads_json_with_pythons_trailer(
    worker: list[str], node: str, client: Client, queue: str
) -> None:
    @Worker([node], queues=[queue]).task(name="take.json", queue=queue)
    def take(visit: Visit) -> None: ...

    spec = take.prepare(Visit(at=datetime(2030, 7, 1, 9, tzinfo=ZoneInfo("Europe/Berlin")))).spec
    async with running(worker, [node], QUEUE=queue):
        job = await client.create_spec(spec)
        seen = json.loads(await client.wait_result(job.id, DEADLINE_S))
        traits = trailer_data((await client.get(job.id)).payload)
    assert json.loads(traits) == {"visit": {"-": ["note"], "at": "Europe/Berlin"}}
    assert seen == {"value": {"visit": {"at": "2030-07-01T09:00:00+02:00", "note": "none"}}}


@rule("V1", "V2")
async def test_a_client_calls_tasks(sdk: list[str], node: str, client: Client, queue: str) -> None:
    async with serving(app_with_tasks(node, queue)), running([*sdk, *CALLS], [node]) as caller:
        await check_payloads(caller, queue, VALUES[len(PLAIN) :])
        await check_results(caller, await give_all(client, queue))


@rule("V1", "V2")
async def test_a_worker_serves_the_senders_of_tasks(worker: list[str], node: str, queue: str) -> None:
    app = app_with_tasks(node, queue)
    async with running(worker, [node], QUEUE=queue):
        for kind, value in VALUES:
            expected = native(kind, value)
            sent = await app.tasks[f"give.{kind}"].asend(value)
            assert await sent.aresult(DEADLINE_S) == expected
            if kind == "record":
                sent = await app.tasks["take.record"].asend(expected.name, expected.data)
                assert await sent.aresult(DEADLINE_S) == {"value": value}


@rule("V3")
async def test_a_result_without_an_encoding_is_still_read(
    sdk: list[str], node: str, client: Client, queue: str
) -> None:
    app = Worker([node], queues=[queue])

    @app.handler("earlier")
    async def write_as_release_0_3(context: Context, _payload: bytes) -> bytes:
        kind, value = context.json()
        if kind == "record":
            value["data"] = base64.urlsafe_b64encode(bytes.fromhex(value["data"])).decode()
        text = value if kind == "text" else json.dumps(value)
        return WithoutEncoding(bytes.fromhex(value) if kind == "bytes" else text.encode())

    async with serving(app), running([*sdk, *CALLS], [node]) as caller:
        await check_results(
            caller, [(await client.create("earlier", queue=queue, payload=[*one])).id for one in VALUES]
        )
