"""ChangeSchedules on one node: refusals, repeats, races, and the requests of old outbox rows."""

import asyncio
from functools import reduce
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.named_schedules import refreshing
from raftsched.client import Client, ExecutionState, LimitScope
from raftsched.common.schedule_owners import application_of
from raftsched.internal.v1 import command_pb2
from raftsched.node.conversion.archive import sealed_module
from raftsched.state.commands.cancelled_backlog import RECHECK_MS
from raftsched.store.jobs import declared_keys
from raftsched.v1 import apply_pb2, apply_pb2_grpc, job_pb2
from tests.unit.api.old_rows import serving_converted
from tests.unit.api.support import Api, refused
from tests.unit.state.support.machines import create_command
from tests.unit.state.support.sealed import SealedNode

HOURLY = {"interval": {"every": {"seconds": 3_600}}}


def save(name: str = "a", **job: Any) -> dict[str, Any]:
    return {"handler": "h", "name": name, "save": HOURLY | job}


def remove(name: str = "a") -> dict[str, Any]:
    return {"handler": "h", "name": name, "remove": True}


async def change(api: Api, *changes: dict[str, Any], request_id: str | None = None) -> list[job_pb2.ScheduleResult]:
    request = job_pb2.ChangeSchedulesRequest(changes=changes, request_id=request_id)
    return [*(await api.jobs.ChangeSchedules(request)).results]


async def stored(api: Api, **request: Any) -> dict[str, bytes]:
    page = await api.jobs.ListSchedules(job_pb2.ListSchedulesRequest(handler="h", **{"page_size": 1_000} | request))
    return {job.name.removeprefix("h@"): job.payload for job in page.jobs}


async def as_stored(api: Api, name: str, payload: bytes | None, **fields: Any) -> list[int]:
    """Saves a schedule as an old outbox row does, or removes it without a payload. Returns the ids in the results."""
    jobs = [] if payload is None else [job_pb2.Job(handler="h", name=f"h@{name}", payload=payload, **HOURLY)]
    request = apply_pb2.ApplyRequest(application=application_of(f"h@{name}"), jobs=jobs, prune=not jobs, **fields)
    return [one.id for one in (await apply_pb2_grpc.ApplyServiceStub(api.channel).Apply(request)).results]


@pytest.mark.parametrize(
    ("wrong", "field"),
    [
        ({"handler": "h", "name": "b"}, "save"),
        (remove() | {"remove": False}, "remove"),
        (remove() | {"paused": True}, "paused"),
        (remove() | {"page_token": "x"}, "page_token"),
        (save() | {"page_token": "x"}, "page_token"),
        (remove() | {"task_version": "1"}, "task_version"),
        (remove() | {"age": {}}, "age"),
        ({"handler": "h", "name": "b", "paused": True, "own_settings": ["queue"]}, "own_settings"),
        (save() | {"own_settings": ["queue"]}, "own_settings"),
        (remove("two\nlines"), "name"),
        (remove() | {"handler": "a@b"}, "handler"),
        ({"handler": "h", "name": "7", "remove_all": True}, "name"),
        ({"handler": "h", "name": "7/", "remove_all": True}, "remove_all"),
        (save(handler="other"), "save.handler"),
        (save(key="k"), "save.key"),
        (save(priority=10), "save.priority"),
        (save() | {"save": {"delay": {"seconds": 1}}}, "save.delay"),
        (
            save() | {"save": {"cron": {"expression": "@daily", "calendars": [{"calendar": "x"}]}}},
            "save.cron.calendars",
        ),
    ],
)
async def test_an_invalid_change_is_named_and_nothing_changes(api: Api, wrong: dict[str, Any], field: str) -> None:
    async with refused() as error:
        await change(api, save(), wrong, save("c"))
    assert (error.reason, await stored(api)) == ("INVALID_FIELD", {})
    assert error.field.startswith(f"changes[1].{field}")


@pytest.mark.parametrize("path", ["", ".save", ".save.interval"])
async def test_an_unknown_field_is_refused(api: Api, path: str) -> None:
    request = job_pb2.ChangeSchedulesRequest(changes=[save(), save("b")])
    reduce(getattr, path.split(".")[1:], request.changes[1]).MergeFromString(b"\xf8\x7f\x01")
    async with refused() as error:
        await api.jobs.ChangeSchedules(request)
    assert (error.field, error.metadata["number"]) == (f"changes[1]{path}", "2047")


async def test_concurrent_changes_share_commands_and_fail_one_by_one(api: Api) -> None:
    before = api.core.machine.applied_index
    sends = [{"change_schedules": {"changes": [save(str(at), priority=10 * (at == 7))]}} for at in range(40)]
    response = await api.channel.stream_stream(
        "/raftsched.v1.JobService/SendJobs",
        job_pb2.SendJobsRequest.SerializeToString,
        job_pb2.SendJobsResponse.FromString,
    )(iter([job_pb2.SendJobsRequest(sends=sends)])).read()
    assert [at for at, one in enumerate(response.outcomes) if one.HasField("error")] == [7]
    assert (len(await stored(api)), api.core.machine.applied_index - before < 10) == (39, True)


async def test_a_repeat_of_several_commands_undoes_nothing_and_gets_the_same_results(api: Api) -> None:
    await change(api, *(save(str(at)) for at in range(400)))
    edits, before = (
        [*(save(str(at), payload=b"new") for at in range(399)), remove("399")],
        api.core.machine.applied_index,
    )
    first = await change(api, *edits, request_id="r")
    assert api.core.machine.applied_index > before + 1
    await change(api, remove("0"), save("398", payload=b"newer"), save("399"))
    again = await change(api, *edits, request_id="r")
    assert [(one.existed, one.removed) for one in again] == [(one.existed, one.removed) for one in first]
    now = await stored(api)
    assert (now.get("0"), now["1"], now["398"], now["399"]) == (None, b"new", b"newer", b"")
    async with refused() as error:
        await change(api, save("0"), request_id="r")
    assert error.reason == "IDEMPOTENCY_CONFLICT"


async def test_a_list_continues_after_its_token_with_long_names(api: Api) -> None:
    wanted = ["é" * 150 + str(at) for at in range(3)]
    await change(api, *map(save, [*wanted, "é" * 149 + "x"]))
    found, request = [], job_pb2.ListSchedulesRequest(handler="h", prefix="é" * 150, page_size=1)
    while not found or request.page_token:
        page = await api.jobs.ListSchedules(request)
        found, request.page_token = found + [job.name for job in page.jobs], page.next_page_token
    assert sorted(found) == [f"h@{name}" for name in wanted]
    async with refused() as error:
        await stored(api, page_token="no token")
    assert error.field == "page_token"


@pytest.mark.parametrize(("is_dropped", "state"), [(True, ExecutionState.CANCELLED), (False, ExecutionState.LEASED)])
@pytest.mark.parametrize("stop", [remove(), {"handler": "h", "name": "a", "paused": True}, save()])
async def test_a_stop_ends_a_lease_unless_it_has_started(
    api: Api, sdk: Client, is_dropped: bool, state: Any, stop: Any
) -> None:
    await change(api, save() | {"save": {"run_at": {}}})
    api.core.fire()
    (execution,) = api.core.lease(api.core.open_session()).executions
    api.core.worker_response = is_dropped
    await change(api, stop)
    found = await sdk.get_execution(execution, linearizable=True)
    assert (found.state, found.cancel_requested) == (state, False)


@pytest.mark.parametrize(
    ("edit", "is_due"),
    [
        (save(payload=b"new"), False),
        (save(interval={"every": {"seconds": 60}}), False),
        (save("alone"), True),
        (save(priority=1), True),
    ],
)
async def test_an_edit_requests_a_sweep_only_if_it_may_leave_something_unused(
    api: Api, edit: Any, is_due: bool
) -> None:
    await change(api, save(), save("b"), save("alone", interval={"every": {"seconds": 7}}))
    while api.core.machine.sweep_is_due():
        api.core.apply(command_pb2.Command(sweep={"limit": 1_000}))
    await change(api, edit)
    assert api.core.machine.sweep_is_due() is is_due


async def test_the_end_of_one_paused_run_lets_no_later_one_retry(api: Api) -> None:
    await change(
        api, save(interval={"every": {"seconds": 1}}, overlap="OVERLAP_POLICY_ALLOW", retry={"initial_backoff": {}})
    )
    session, leases, pause = api.core.open_session(), [], {"handler": "h", "name": "a", "paused": True}
    for _ in range(2):
        await change(api, pause | {"paused": False})
        api.core.now_ms += 1_000
        api.core.fire()
        leases.append(api.core.lease(session))
        api.core.started(leases[-1])
        await change(api, pause)
    api.core.succeed(leases[0])
    for step_ms in (0, 100, RECHECK_MS):
        api.core.now_ms += step_ms
        api.core.apply(command_pb2.Command(tick={"limit": 100}))
    api.core.fail(leases[1], permanent=False)
    api.core.fire()
    assert not api.core.lease(session).executions


async def test_full_disks_refuse_only_new_schedules(api: Api) -> None:
    await change(api, save(), save("b"), request_id="r")
    api.core.takes_work = False
    await change(api, save(), save("b"), request_id="r")
    async with refused() as error:
        await change(api, save(payload=b"new"), remove("b"), save("c"))
    assert (error.reason, await stored(api)) == ("DISKS_NEARLY_FULL", {"a": b"new"})


async def test_a_refresh_undoes_no_change_that_overtakes_it(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await change(api, *(save(name) | {"task_version": "1"} for name in "abc"))
    plan, loop = refreshing.plan_page, asyncio.get_running_loop()

    def overtaken(*arguments: Any) -> Any:
        edits = plan(*arguments)
        own = save("a", priority=5) | {"task_version": "1", "own_settings": ["priority"]}
        asyncio.run_coroutine_threadsafe(change(api, own, remove("b")), loop).result()
        return edits

    monkeypatch.setattr(refreshing, "plan_page", overtaken)
    task = {"job": {"handler": "h", "priority": 2}, "version": "2"}
    assert (await api.jobs.RefreshSchedules(job_pb2.RefreshSchedulesRequest(task=task))).changed == 1
    page = await api.jobs.ListSchedules(job_pb2.ListSchedulesRequest(handler="h"))
    assert {job.name: job.priority for job in page.jobs} == {"h@a": 5, "h@c": 2}


async def test_the_changes_of_users_push_no_operators_action_out_of_the_audit_trail(api: Api, sdk: Client) -> None:
    await sdk.put_limit(LimitScope.QUEUE, "mail", concurrency=1)
    for payload in range(5):
        await change(api, save(payload=bytes(payload)))
    assert [one.action async for one in sdk.audit("h@a", linearizable=True)] == [*["job.update"] * 4, "job.create"]
    api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=100, audit_records=2)))
    assert [one.action async for one in sdk.audit(linearizable=True)] == ["job.update", "job.update", "limit.put"]


async def test_the_requests_of_old_outbox_rows_change_the_same_schedules(api: Api) -> None:
    jobs = [await as_stored(api, name, b"1", request_id="early") for name in "ab"]
    await as_stored(api, "c", None, request_id="nothing", remember_request=True)
    results = await change(api, save("a", payload=b"2"), save("c"), save("d"))
    assert [[results[0].job_id], await as_stored(api, "b", b"2")] == jobs
    await as_stored(api, "a", b"1", request_id="early")
    await as_stored(api, "c", None, request_id="nothing", remember_request=True)
    assert await stored(api) == {"a": b"2", "b": b"2", "c": b"", "d": b""}
    await as_stored(api, "e", None, request_id="unknown name")
    await change(api, save("e"), save("f"))
    await as_stored(api, "e", None, request_id="unknown name")
    for name in "abdf":
        assert await as_stored(api, name, None)
    assert await stored(api) == {"c": b"", "e": b""}


async def test_a_schedule_that_an_earlier_release_applied_carries_over(tmp_path: Path) -> None:
    old = SealedNode(tmp_path / "state", level=6)
    for name in ("h@a", "h@b"):
        declared = command_pb2.Declaration(kind=apply_pb2.RESOURCE_KIND_JOB, namespace="default", name=name)
        declared.owner = f"default/{application_of(name)}"
        guard = sealed_module("store.jobs.declarations").guard(old.machine.view(), declared)
        create = create_command(
            every_ms=3_600_000, due_ms=old.now_ms + 3_600_000, names=[name], handler="h", payloads=[b"1"]
        )
        ensure = command_pb2.Ensure(declaration=declared, guard=guard, create=create)
        once = {"about": declared_keys.about_job("default", name), "key": "early", "fingerprint": bytes(16)}
        old.batch(command_pb2.Command(ensure=ensure, once=once))
    async with serving_converted(old) as (api, _):
        assert await stored(api) == {"a": b"1", "b": b"1"}
        assert (await change(api, save("a", payload=b"2")))[0].job_id == 1
        await as_stored(api, "a", b"1", request_id="early")
        assert await as_stored(api, "b", None)
        assert await stored(api) == {"a": b"2"}


async def test_a_batch_takes_the_same_saves_for_changes_as_single_calls_do(api: Api) -> None:
    others = [{}, {"payload": b"x"}, {"labels": {"a": "b"}}, {"priority": 3}, {"interval": {"every": {"seconds": 60}}}]
    edits = [save(**one) for one in others] + [save() | {"paused": True}, save() | {"paused": False}]
    for way in ("alone", "batch"):
        await change(api, *(save(f"{way}/{at}") for at in range(len(edits))))
    before = [one.etag for one in (await api.jobs.ListSchedules(job_pb2.ListSchedulesRequest(handler="h"))).jobs]
    for at, edit in enumerate(edits):
        await change(api, edit | {"name": f"alone/{at}"})
    await change(api, *(edit | {"name": f"batch/{at}"} for at, edit in enumerate(edits)))
    after = (await api.jobs.ListSchedules(job_pb2.ListSchedulesRequest(handler="h"))).jobs
    is_changed = [job.etag != etag or job.HasField("pause_time") for job, etag in zip(after, before, strict=True)]
    assert is_changed == 2 * [False, True, True, True, True, True, False]
