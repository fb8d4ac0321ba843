"""BulkCreateJobs: each request in the message gets the same outcome as a separate call would."""

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from google.rpc import error_details_pb2

from raftsched.model.limits import BULK_MAX_REQUESTS
from raftsched.v1 import calendar_pb2, calendar_pb2_grpc, job_pb2
from tests.unit.api.support import START_MS, Api, refused


def asked(request_id: str | None = None, **fields: object) -> job_pb2.CreateJobRequest:
    job = job_pb2.Job(**{"handler": "h", "run_at": Timestamp(seconds=START_MS // 1000 + 60), **fields})
    return job_pb2.CreateJobRequest(job=job, request_id=request_id)


async def create(api: Api, *requests: job_pb2.CreateJobRequest) -> list[job_pb2.CreateOutcome]:
    response = await api.jobs.BulkCreateJobs(job_pb2.BulkCreateJobsRequest(requests=requests))
    return list(response.outcomes)


def refusal(outcome: job_pb2.CreateOutcome) -> tuple[str, str]:
    """Returns the reason and field of an error."""
    assert outcome.WhichOneof("outcome") == "error"
    info, bad_request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
    assert outcome.error.details[0].Unpack(info)
    if len(outcome.error.details) == 1:
        return info.reason, ""
    assert outcome.error.details[1].Unpack(bad_request)
    return info.reason, bad_request.field_violations[0].field


async def test_each_request_gets_the_same_response_as_a_single_call(api: Api) -> None:
    requests = [asked(f"r-{number}", name=f"job-{number}", labels={"a": "b"}) for number in range(120)]
    outcomes = await create(api, *requests)
    assert [outcome.created.job.name for outcome in outcomes] == [request.job.name for request in requests]
    assert not any(outcome.created.existed for outcome in outcomes)
    assert outcomes[0].created.index == api.core.machine.applied_index
    for number in (0, 119):
        alone = await api.jobs.CreateJob(requests[number])
        assert alone.existed
        assert alone.job == outcomes[number].created.job


async def test_one_failed_request_does_not_affect_the_others(api: Api) -> None:
    outcomes = await create(
        api,
        asked(name="nightly"),
        asked(name="nightly"),
        asked(handler="no spaces please"),
        asked("", name="other"),
        job_pb2.CreateJobRequest(),
        asked(name="last"),
    )
    assert [outcome.WhichOneof("outcome") for outcome in outcomes] == ["created", *["error"] * 4, "created"]
    assert [refusal(outcome) for outcome in outcomes[1:5]] == [
        ("NAME_TAKEN", "job.name"),
        ("INVALID_FIELD", "job.handler"),
        ("INVALID_FIELD", "request_id"),
        ("INVALID_FIELD", "job"),
    ]
    jobs = (await api.jobs.ListJobs(job_pb2.ListJobsRequest())).jobs
    assert [job.name for job in jobs] == ["nightly", "last"]


async def test_an_error_equals_that_of_a_single_call(api: Api) -> None:
    request = asked(name="x" * 201)
    (outcome,) = await create(api, request)
    async with refused() as error:
        await api.jobs.CreateJob(request)
    assert refusal(outcome) == (error.reason, error.field)
    assert (outcome.error.code, outcome.error.message) == (error.code.value[0], error.message)


async def test_refused_requests_are_in_the_access_log(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftsched.access")
    await create(api, asked(name="a"), asked(name="a"), asked(handler="no spaces please"))
    reported = [(record.reason, record.field) for record in caplog.records if record.name == "raftsched.access"]  # type: ignore[attr-defined]
    assert reported == [("NAME_TAKEN", "job.name"), ("INVALID_FIELD", "job.handler")]


async def test_a_repeated_request_id_gives_the_same_job_also_within_one_message(api: Api) -> None:
    first, second, other = await create(api, asked("r-1"), asked("r-1"), asked("r-1", payload=b"other"))
    assert (first.created.existed, second.created.existed) == (False, True)
    assert second.created.job == first.created.job
    assert refusal(other) == ("IDEMPOTENCY_CONFLICT", "request_id")
    assert "payload" in other.error.message
    (again,) = await create(api, asked("r-1"))
    assert (again.created.existed, again.created.job.id) == (True, first.created.job.id)


async def test_without_a_request_id_each_request_creates_a_job(api: Api) -> None:
    outcomes = await create(api, asked(), asked())
    assert [outcome.created.job.id for outcome in outcomes] == [1, 2]


async def test_a_request_is_repeated_though_its_schedule_has_ended(api: Api) -> None:
    request = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h"), request_id="r-1")
    request.job.interval.every.FromSeconds(60)
    request.job.interval.end.FromMilliseconds(START_MS + 150_000)
    (created,) = await create(api, request)
    api.core.now_ms += 1_000_000
    again, plain = await create(api, request, asked(run_at=Timestamp(seconds=START_MS // 1000 + 2_000)))
    assert (again.created.existed, again.created.job.id) == (True, created.created.job.id)
    assert plain.created.job.id == 2


async def test_calendars_are_found(api: Api) -> None:
    calendar = calendar_pb2.Calendar(name="holidays", dates=["2027-12-25"])
    await calendar_pb2_grpc.CalendarServiceStub(api.channel).PutCalendar(
        calendar_pb2.PutCalendarRequest(calendar=calendar)
    )
    requests = [
        job_pb2.CreateJobRequest(
            job=job_pb2.Job(
                handler="h",
                cron=job_pb2.Cron(expression="0 2 * * *", calendars=[job_pb2.CalendarUse(calendar=name)]),
            )
        )
        for name in ("holidays", "nobody")
    ]
    found, missing = await create(api, *requests)
    assert found.created.job.cron.calendars[0].calendar == "holidays"
    assert refusal(missing) == ("INVALID_FIELD", "job.cron.calendars[0].calendar")


async def test_an_unknown_field_fails_only_its_own_request(api: Api) -> None:
    # Field 99, a varint.
    unknown = b"\x98\x06\x01"
    newer = job_pb2.CreateJobRequest(job=job_pb2.Job.FromString(asked().job.SerializeToString() + unknown))
    outcomes = await create(api, newer, asked())
    assert refusal(outcomes[0]) == ("INVALID_FIELD", "job")
    assert outcomes[1].HasField("created")
    whole = job_pb2.BulkCreateJobsRequest(requests=[asked()]).SerializeToString() + unknown
    async with refused() as error:
        await api.channel.unary_unary("/raftsched.v1.JobService/BulkCreateJobs")(whole)
    assert (error.reason, error.field, error.metadata["number"]) == ("INVALID_FIELD", "request", "99")


@pytest.mark.parametrize("count", [0, BULK_MAX_REQUESTS + 1])
async def test_a_message_with_none_or_too_many_is_refused(api: Api, count: int) -> None:
    async with refused() as error:
        await create(api, *[asked()] * count)
    assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, "requests")
    assert api.core.submitted == 0


async def test_a_thousand_requests_are_accepted_at_once(api: Api) -> None:
    outcomes = await create(api, *[asked()] * BULK_MAX_REQUESTS)
    assert len({outcome.created.job.id for outcome in outcomes}) == BULK_MAX_REQUESTS


async def test_without_a_quorum_each_request_fails(api: Api) -> None:
    api.core.has_quorum = False
    outcomes = await create(api, asked(), asked())
    assert {refusal(outcome)[0] for outcome in outcomes} == {"NO_QUORUM"}
