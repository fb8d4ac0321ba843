"""Names work wherever ids do, and a retried request acts on the job that the name referred to the first time."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import Client, IdempotencyConflict, InvalidField, JobNotFound, JobSpec, JobState, SyncClient
from raftsched.common.descriptors import is_list
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Rejected
from raftsched.store import keys
from raftsched.v1 import job_pb2
from tests.unit.api.methods import REQUESTS
from tests.unit.api.support import Api, refused

DAY = timedelta(days=1)
CHANGES: dict[str, Callable[[Client, datetime], Awaitable[Any]]] = {
    "cancel": lambda sdk, _: sdk.cancel("nightly", request_id="r"),
    "delete": lambda sdk, _: sdk.delete("nightly", request_id="r"),
    "pause": lambda sdk, _: sdk.pause("nightly", request_id="r"),
    "resume": lambda sdk, _: sdk.resume("nightly", request_id="r"),
    "trigger": lambda sdk, _: sdk.trigger("nightly", request_id="r"),
    "update": lambda sdk, _: sdk.update("nightly", priority=3, request_id="r"),
    "reschedule": lambda sdk, now: sdk.reschedule("nightly", now + 2 * DAY, request_id="r"),
    "backfill": lambda sdk, now: sdk.create_backfill("nightly", now - 3 * DAY, now - DAY, request_id="r"),
}
# These id fields need no variant by name. The first two are output only, and a workflow is adopted precisely because it
# has no name.
NO_REFERENCES = {"Job.workflow_id", "Job.id", "Parent.job_id", "WorkflowDefinition.adopt_id"}
NAMED_ELSEWHERE = {"Backfill.job_id": "job_name", "ListExecutionsRequest.job_id": "filter"}


def fields_within(message: Any) -> Iterator[Any]:
    for field in message.fields:
        yield field
        if field.message_type:
            yield from fields_within(field.message_type)


def test_every_request_that_takes_an_id_takes_a_name() -> None:
    for request in REQUESTS.values():
        for field in fields_within(request.DESCRIPTOR):
            message = field.containing_type
            path = f"{message.name}.{field.name}"
            is_own_id = field.name == "id" and ("Job" in message.name or "Workflow" in message.name)
            if path in NAMED_ELSEWHERE:
                assert NAMED_ELSEWHERE[path] in request.DESCRIPTOR.fields_by_name
            elif path not in NO_REFERENCES and (is_own_id or field.name.startswith(("job_id", "workflow_id"))):
                assert field.name.replace("id", "name") in message.fields_by_name, path


@pytest.mark.parametrize("kind", [Client, SyncClient])
def test_every_call_that_takes_an_id_takes_a_name(kind: type) -> None:
    for name, method in inspect.getmembers(kind, inspect.isfunction):
        for one in inspect.signature(method).parameters.values():
            if one.name.startswith(("job", "workflow", "depends_on")) and "int" in str(one.annotation):
                assert "str" in str(one.annotation), (name, one)


async def test_every_method_looks_its_name_up(api: Api) -> None:
    rest = {
        "CompareSchedulesRequest": {"new_job": {"handler": "h", "cron": {"expression": "@daily"}}},
        "SignalJobRequest": {"signal": "paid"},
    }
    for method, kind in REQUESTS.items():
        for field in kind.DESCRIPTOR.fields:
            if field.message_type is job_pb2.JobName.DESCRIPTOR:
                name = {"name": "nighly"}
                request = kind(**{field.name: [name] if is_list(field) else name}, **rest.get(kind.__name__, {}))
                async with refused() as error:
                    await api.channel.unary_unary(method)(request.SerializeToString())
                assert error.reason in ("JOB_NOT_FOUND", "WORKFLOW_NOT_FOUND"), method


@pytest.mark.parametrize("change", CHANGES)
async def test_a_retry_does_not_affect_the_successor_of_its_job(api: Api, sdk: Client, change: str) -> None:
    now = datetime.fromtimestamp(api.core.now_ms // 1000, UTC)

    async def register() -> int:
        schedule: dict[str, Any] = {"run_at": now + DAY} if change == "reschedule" else {"cron": "@daily"}
        job = await sdk.create("h", name="nightly", **schedule)
        return (await sdk.pause(job.id) if change == "resume" else job).id

    async def seen(job: int) -> object:
        return [(one, [backfill async for backfill in sdk.backfills(job)]) async for one in sdk.list() if one.id == job]

    first = await register()
    before = await seen(first)
    await CHANGES[change](sdk, now)
    assert await seen(first) != before
    if change not in ("cancel", "delete"):
        await sdk.update("nightly", name="former")
    await CHANGES[change](sdk, now)
    second = await register()
    before = await seen(second)
    await CHANGES[change](sdk, now)
    assert await seen(second) == before


async def test_two_duplicates_in_flight_change_one_job(api: Api, sdk: Client) -> None:
    jobs = [(await sdk.create("h", cron="@daily")).id for _ in range(2)]
    for job in jobs:
        naming = command_pb2.Naming(request=b"the same", jobs=keys.pack_id(job))
        result = await api.core.submit(command_pb2.Command(pause_job={"job": job}, naming=naming), 1, 10, None)
    assert isinstance(result, Rejected)
    assert [(await sdk.get(job)).state for job in jobs] == [JobState.PAUSED, JobState.SCHEDULED]


async def test_upstreams_by_name(sdk: Client) -> None:
    a, b = [(await sdk.create("h", name=name, cron="@daily")).id for name in "ab"]
    first, gathered = await asyncio.gather(*(sdk.create("h", depends_on=["b", a], request_id=key) for key in "rs"))
    (batched,) = await sdk.create_many([JobSpec("h", depends_on=["a", "b"])])
    await sdk.ensure_job(JobSpec("h", name="ensured", depends_on=["a", "b"]))
    for job in (first, gathered, await sdk.get(batched), await sdk.get("ensured")):
        assert job.depends_on == (a, b)
    await sdk.update("b", name="former")
    await sdk.create("h", name="b", cron="@daily")
    assert (await sdk.create("h", depends_on=["b", a], request_id="r")).id == first.id
    with pytest.raises(IdempotencyConflict):
        await sdk.create("h", depends_on=["b", "a"], request_id="r")
    with pytest.raises(JobNotFound, match="no job named 'a' in the namespace other"):
        await sdk.create("h", namespace="other", depends_on=["a"])
    for wrong in (["a", "a"], ["a", a], [""], "a"):
        with pytest.raises(InvalidField):
            await sdk.create("h", depends_on=wrong)


async def test_reads_by_name(api: Api, sdk: Client) -> None:
    job = await sdk.create("h", name="7", cron="@daily")
    started = await sdk.trigger("7")
    assert [one.id async for one in sdk.executions("7")] == [started.execution_id]
    for listing in (sdk.occurrences, sdk.skipped, sdk.backfills):
        assert [one async for one in listing("7")] == [one async for one in listing(job.id)]
    async with refused() as error:
        await api.jobs.PauseJob(job_pb2.PauseJobRequest(id=job.id, name={"name": "7"}))
    assert error.reason == "INVALID_FIELD"
