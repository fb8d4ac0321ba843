"""The audit trail, from the SDK to the store and back."""

import asyncio
import importlib
import pkgutil
import re
from collections.abc import AsyncIterator
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest

from raftsched import v1
from raftsched.api.audit.actions import ACTIONS
from raftsched.api.calls.callers import CALLER_KEY, NAME_MAX_BYTES
from raftsched.api.server import ApiServer
from raftsched.client import (
    Calendar,
    Client,
    IdempotencyConflict,
    InvalidField,
    JobNotFound,
    JobSpec,
    LimitScope,
    RaftschedError,
)
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import QuorumAtRisk
from raftsched.model.retention import RetentionSettings
from raftsched.state.queries import audit as queries
from raftsched.v1 import audit_pb2, job_pb2
from tests.unit.api.support import START_MS, Api
from tests.unit.raft.callers import make_certificate

HOUR = timedelta(hours=1)
START = datetime.fromtimestamp(START_MS / 1000, UTC)

READS = re.compile("WhoAmI|Get|List|Preview|Explain|Compare|Watch|Wait|Backup|CheckSchedules")
# Calls by workers and handlers, and a check that changes no data.
UNAUDITED = {"Connect", "Claim", "Complete", "BulkChangeKeys", "WriteKeys", "StartVerification"}
UNAUDITED |= {"SpawnChildren", "CheckWait", "AmendJournal", "CancelChildren", "ReportSchedules"}
UNAUDITED |= {"SetCleanup", "ContinueAsNew"}
# Broadcasts are never stored.
UNAUDITED |= {"PublishBroadcasts", "ReceiveBroadcasts"}
# These changes are made by Raft, not by a command. They have separate tests below.
BY_RAFT = {"AddNode", "RemoveNode", "TransferLeadership"}
# The audit records of these calls are built from their plan, in `ensured_record`.
BY_PLAN = {"Apply", "EnsureJob", "EnsureWorkflow", "EnsureCalendar", "EnsureLimit", "SyncSchedules"}
# The state machine builds these records, since only it knows what has changed.
BY_STATE = {"ChangeSchedules", "RefreshSchedules"}
# The calls whose commands are named differently.
COMMANDS = {
    "CreateGrant": "put_grant",
    "RetryExecution": "retry_now",
    "RetryJob": "retry_now",
    "CreateJob": "create_jobs",
    "BatchCreateJobs": "create_jobs",
    "BulkCreateJobs": "create_jobs",
    "SendJobs": "create_jobs",
    "CreateWorkflow": "create_jobs",
    **{f"{verb}Workflow": "change_workflow" for verb in ("Pause", "Resume", "Cancel", "Delete")},
}


@pytest.fixture
async def ann(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address], caller="ann@büro") as client:
        yield client


async def actions(client: Client, job: int | str | None = None, **where: Any) -> list[str]:
    """Returns the actions in the audit trail, oldest first."""
    return [one.action async for one in client.audit(job, linearizable=True, **where)][::-1]


def test_every_write_call_is_in_the_audit_table() -> None:
    modules = [one.name for one in pkgutil.iter_modules(v1.__path__) if one.name.endswith("_pb2")]
    files = [importlib.import_module(f"{v1.__name__}.{name}").DESCRIPTOR for name in modules]
    calls = {call.name for file in files for service in file.services_by_name.values() for call in service.methods}
    assert calls > UNAUDITED | BY_RAFT | BY_PLAN | BY_STATE
    changing = {call for call in calls - UNAUDITED - BY_RAFT - BY_PLAN - BY_STATE if not READS.match(call)}
    commands = {COMMANDS.get(call) or re.sub(r"\B([A-Z])", r"_\1", call).lower() for call in changing}
    assert commands == ACTIONS.keys()
    assert commands <= set(command_pb2.Command.DESCRIPTOR.fields_by_name)


async def test_a_job_is_found_with_all_its_changes_even_after_its_deletion(api: Api, ann: Client) -> None:
    job = (await ann.create("h", name="nightly", cron="0 * * * *")).id
    await ann.pause(job, "outage")
    await ann.resume(job)
    await ann.cancel_execution((await ann.trigger(job)).execution_id or 0)
    dead = (await ann.trigger(job)).execution_id or 0
    api.core.fail(api.core.lease(api.core.open_session()))
    await ann.replay([dead])
    await ann.cancel_backfill((await ann.create_backfill(job, START - 9 * HOUR, START - HOUR)).id)
    await ann.cancel(job)
    await ann.delete(job)
    expected = ["job.create", "job.pause", "job.resume", "job.trigger", "execution.cancel", "job.trigger"]
    expected += ["dead_letter.replay", "backfill.create", "backfill.cancel", "job.cancel", "job.delete"]
    assert await actions(ann) == await actions(ann, job, page_size=2) == await actions(ann, "nightly") == expected
    assert {(str(one.caller), one.caller.address) async for one in ann.audit()} == {("ann@büro (stated)", "127.0.0.1")}
    with pytest.raises(JobNotFound, match="no job named 'nightly' in the namespace other"):
        await actions(ann, "nightly", namespace="other")
    assert await actions(ann, action="backfill") == ["backfill.create", "backfill.cancel"]


async def test_an_update_shows_old_and_new_values_but_no_payload(ann: Client) -> None:
    job = await ann.create("h", payload=b"secret", cron="0 2 * * *", labels={"team": "a"})
    await ann.update(job.id, cron="0 3 * * *", payload=b"SECRET", labels={"tier": "1"}, run_timeout=HOUR)
    assert [(one.field, one.before, one.after) for one in (await anext(ann.audit(job.id))).changes] == [
        ("cron.expression", "0 2 * * *", "0 3 * * *"),
        ("labels.team", "a", ""),
        ("labels.tier", "", "1"),
        ("payload", "6 bytes", "6 bytes"),
        ("run_timeout", "", "1h"),
    ]


async def test_an_ensure_is_recorded_only_when_it_changes_something(ann: Client) -> None:
    for priority in (1, 1, 2, 2):
        await ann.ensure_job(JobSpec(handler="h", name="nightly", every=HOUR, priority=priority))
    assert await actions(ann, "nightly", caller="ann") == ["job.create", "job.update"]


async def test_calendars_and_limits_are_described(ann: Client) -> None:
    await ann.put_calendar(Calendar(name="closed", dates=[date(2030, 1, 1), date(2030, 1, 2)]))
    await ann.put_calendar(Calendar(name="closed", dates=[date(2030, 1, 2), date(2030, 1, 3)]))
    await ann.put_limit(LimitScope.QUEUE, "mail", concurrency=3)
    limit, calendar, _ = [(one.name, {each.field: each.after for each in one.changes}) async for one in ann.audit()]
    assert limit == ("mail", {"scope": "QUEUE", "concurrency": "3"})
    assert calendar == ("closed", {"dates_added": "2030-01-03", "dates_removed": "2030-01-01"})


async def test_repetitions_refusals_and_calls_without_effect_leave_no_record(ann: Client) -> None:
    for _ in range(2):
        job = await ann.create("h", every=HOUR, request_id="a")
        await ann.pause(job.id, "why", request_id="b")
        await ann.trigger(job.id, request_id="c")
        await ann.resume(job.id)
        await ann.update(job.id, priority=7)
    with pytest.raises(RaftschedError):
        await ann.reschedule(job.id, START + HOUR)
    assert await actions(ann) == ["job.create", "job.pause", "job.trigger", "job.resume", "job.update"]


async def test_two_copies_of_a_proposal_without_a_request_id_leave_one_record(api: Api, ann: Client) -> None:
    pause = command_pb2.PauseJob(job=(await ann.create("h", every=HOUR)).id, note="why")
    command = command_pb2.Command(
        origin=2, request=99, pause_job=pause, audit=audit_pb2.AuditRecord(action="job.pause")
    )
    api.core.apply_entry(command_pb2.Entry(commands=[command.SerializeToString()] * 2))
    assert await actions(ann) == ["job.create", "job.pause"]


async def test_a_batch_costs_one_row_and_is_found_by_each_job(api: Api, ann: Client) -> None:
    batches = [await ann.create_many([JobSpec(handler="h", every=every)] * 4) for every in (None, HOUR, None)]
    view = api.core.machine.view()
    assert [*map(view.entries, (view.tables.audit_creates, view.tables.audit, view.tables.audit_links))] == [2, 1, 0]
    for batch in batches:
        for job in batch:
            assert [(one.job_id, one.job_count) async for one in ann.audit(job)] == [(batch[0], 4)]
    for gathered in await asyncio.gather(*(ann.create("h") for _ in range(10))):
        assert await actions(ann, gathered.id, caller="ann") == ["job.create"]
    with pytest.raises(JobNotFound):
        await actions(ann, 1_000)


async def test_a_rare_caller_is_found_over_short_pages(api: Api, ann: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queries, "MAX_COST", 3)
    job = await ann.create("h")
    async with Client([api.address], caller="joanna") as other:
        for _ in range(10):
            await other.create("h")
    assert [one.job_id async for one in ann.audit(caller="ann")] == [job.id]


async def test_a_range_of_time_is_found_on_both_sides_of_a_rewind(api: Api, ann: Client) -> None:
    job = await ann.create("h", every=99 * HOUR)
    for side in "ab":
        for hour in range(1, 6):
            api.core.now_ms = START_MS + hour * 3_600_000
            await ann.pause(job.id, f"{side}{hour}")
        api.core.apply_entry(command_pb2.Entry(now_ms=START_MS, rewinds=True))
    for about in (None, job.id):
        found = ann.audit(about, since=START + 2 * HOUR, until=START + 4 * HOUR)
        assert [one.changes[0].after async for one in found] == ["b3", "b2", "a3", "a2"]


async def test_create_records_evict_only_create_records_and_age_removes_every_record(api: Api, ann: Client) -> None:
    await ann.pause((await ann.create("h", every=HOUR)).id)
    for _ in range(5):
        await ann.create("h")
    api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=100, audit_records=2)))
    assert [one.job_id async for one in ann.audit(linearizable=True)] == [6, 5, 1, 1]
    assert await actions(ann, 3) == []
    settings = RetentionSettings(audit_age_ms=60_000)
    assert not api.core.machine.reclaim_is_due(settings, api.core.now_ms)
    api.core.apply_entry(command_pb2.Entry(now_ms=START_MS + 60_000))
    while api.core.machine.reclaim_is_due(settings, api.core.machine.now_ms):
        api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=2, audit_age_ms=60_000)))
    view = api.core.machine.view()
    assert [*map(view.entries, (view.tables.audit_creates, view.tables.audit, view.tables.audit_links))] == [0, 0, 0]


@pytest.mark.suite("long")
async def test_a_certificate_takes_precedence_over_a_stated_name(api: Api, tmp_path: Path) -> None:
    directory = make_certificate(tmp_path / "billing", "IP:127.0.0.1")
    key, certificate = (directory / "key.pem").read_bytes(), (directory / "certificate.pem").read_bytes()
    served = grpc.ssl_server_credentials([(key, certificate)], certificate, require_client_auth=True)
    server = ApiServer(api.core, listen="127.0.0.1:0", credentials=served)
    address, credentials = (
        f"127.0.0.1:{await server.start()}",
        grpc.ssl_channel_credentials(certificate, key, certificate),
    )
    try:
        async with Client([address], credentials=credentials, caller="ann") as client:
            await client.create("h")
            for name in ("ann", "billing", "CN=billing"):
                assert str((await anext(client.audit(caller=name))).caller) == "CN=billing (certificate, states ann)"
    finally:
        await server.drain(0)


async def test_a_stated_name_is_optional_truncated_and_sanitized(api: Api, ann: Client) -> None:
    request = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h", run_at=START))
    await api.jobs.CreateJob(request)
    await api.jobs.CreateJob(request, metadata=((CALLER_KEY, "a%0A" + "b" * 999),))
    odd, missing = [one.caller async for one in ann.audit()]
    assert (odd.name, str(missing)) == ("a?".ljust(NAME_MAX_BYTES, "b"), "anonymous at 127.0.0.1")
    with pytest.raises(InvalidField, match="caller"):
        Client([api.address], caller="a\nb")
    with pytest.raises(InvalidField, match=r"job\.pause"):
        await actions(ann, action="job.paused")


async def test_a_delayed_duplicate_of_a_membership_change_undoes_nothing(api: Api, ann: Client) -> None:
    await ann.add_node(1, api.core.members[1])
    await ann.add_node(2, "127.0.0.1:7002", request_id="add")
    await ann.remove_node(2, request_id="remove")
    assert [one.id for one in await ann.add_node(2, "127.0.0.1:7002", request_id="add")] == [1]
    await ann.add_node(2, "127.0.0.1:7002")
    assert [one.id for one in await ann.remove_node(2, request_id="remove")] == [1, 2]
    with pytest.raises(IdempotencyConflict):
        await ann.remove_node(2, request_id="add")
    for _ in range(2):
        await ann.transfer_leadership(request_id="move")
    assert api.core.transfers == [None]
    assert await actions(ann, caller="ann") == ["node.add", "node.remove", "node.add", "node.lead"]


async def test_a_refused_membership_change_is_not_recorded_and_may_be_tried_again(api: Api, ann: Client) -> None:
    await ann.add_node(2, "127.0.0.1:7002")
    api.core.refusal = QuorumAtRisk()
    with pytest.raises(RaftschedError):
        await ann.remove_node(2, request_id="r")
    api.core.refusal = None
    await ann.add_node(3, "127.0.0.1:7003")
    await ann.remove_node(2, request_id="r")
    assert await actions(ann) == ["node.add", "node.add", "node.remove"]
