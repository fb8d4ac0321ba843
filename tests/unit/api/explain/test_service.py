"""Explain adds cluster-wide causes, and refuses invalid requests."""

import re
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftsched.client import ExecutionNotFound, ExplainReason, InvalidField, JobNotFound, QueueNotFound
from raftsched.dispatch.cluster_view import ClockView, ClusterView
from raftsched.v1 import explain_pb2, explain_pb2_grpc
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api, refused


async def test_a_node_without_a_quorum_explains_from_its_local_state(harness: Harness) -> None:
    failed = await harness.ready()
    harness.core.fail(harness.lease_after())
    job = await harness.ready()
    harness.core.has_quorum = harness.core.is_cut_off = False
    await why(harness, job, "NO_QUORUM WORKERS_BUSY")
    await why(harness, failed, "FAILED NO_QUORUM", when="today")
    await why(harness, "no-such-job", "NO_QUORUM")


async def test_full_disks_stop_only_new_work(harness: Harness) -> None:
    job = await harness.ready()
    harness.core.fail(harness.lease_after())
    harness.core.takes_work = False
    await why(harness, job, "FAILED DISKS_FULL")
    checked(await harness.client.explain_queue("default"), "DISKS_FULL IDLE")


async def test_a_replicated_clock_that_is_ahead_is_reported(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    job, known = await harness.ready(), await harness.core.status()

    async def status() -> ClusterView:
        return replace(known, clock=ClockView(ahead_ms=20_000))

    monkeypatch.setattr(harness.core, "status", status)
    assert "20s ahead" in (await why(harness, job, "NO_WORKER CLOCK_AHEAD")).also[0].summary


async def test_invalid_requests_are_refused(harness: Harness, api: Api) -> None:
    client, job = harness.client, await harness.create(cron="0 8 * * *", time_zone="Pacific/Kiritimati")
    for error, call in (
        (JobNotFound, client.explain(9)),
        (JobNotFound, client.explain("typo")),
        (ExecutionNotFound, client.explain_execution(9)),
        (QueueNotFound, client.explain_queue("typo")),
        (InvalidField, client.explain(0)),
        (InvalidField, client.explain(job, time_zone="Mars")),
        (InvalidField, client.explain(job, when=datetime(9999, 12, 31, tzinfo=UTC))),
        *(
            (InvalidField, client.explain(job, when=day))
            for day in ("", "soon", "2027-02-30", "0001-01-01", "9999-12-31")
        ),
    ):
        with pytest.raises(error):
            await call
    await why(harness, job, "NOT_DUE NO_WORKER")
    await why(harness, job, "NOT_DUE", when="9998-12-31")
    await why(harness, job, "NOT_CREATED_YET NOT_SCHEDULED", when=datetime(1970, 1, 1, tzinfo=UTC))
    for fields, field in (({}, "job_id"), ({"queue": "default", "day": "today"}, "day")):
        async with refused() as refusal:
            await explain_pb2_grpc.ExplainServiceStub(api.channel).Explain(explain_pb2.ExplainRequest(**fields))
        assert refusal.field == field


def test_every_reason_is_in_the_client_the_reference_and_a_test() -> None:
    reasons = {value.name.removeprefix("EXPLAIN_REASON_") for value in explain_pb2.ExplainReason.DESCRIPTOR.values}
    assert reasons == set(ExplainReason)
    here = Path(__file__).parent
    tests = [*here.glob("test_*.py"), here.parent / "health" / "test_workers.py"]
    assert reasons - set(re.findall(r"\w+", "".join(path.read_text() for path in tests))) <= {"UNSPECIFIED"}
    assert reasons - set(re.findall(r"\* (\w+): ", ExplainReason.__doc__)) == {"UNSPECIFIED"}
