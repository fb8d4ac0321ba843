"""Sends that are delivered together each keep their own outcome."""

import asyncio
import socket

import grpc
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from raftsched.client import (
    DisksNearlyFull,
    InvalidField,
    NameTaken,
    NoQuorum,
    OutcomeUnknown,
    Unavailable,
    Worker,
    tracing,
)
from raftsched.client.calls import create_together
from raftsched.client.tasks.delivery import deliver_together
from raftsched.client.tracing.otel_spans import Spans
from raftsched.client.transport import breaker, sockets
from tests.unit.client.scripted_jobs import JobsNode, create_error, last, refusal
from tests.unit.client.tasks.collected import Collected
from tests.waiting import DEADLINE_S, EXPIRING_S

Code = grpc.StatusCode


@pytest.fixture(autouse=True)
def _patient_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sockets.SocketPool, "_first_attempt_s", lambda *_: DEADLINE_S)


async def deliver(node: JobsNode, names: str) -> tuple[list[str], dict[str, type]]:
    """Delivers a job for each letter; an upper-case one depends on the job before. Returns the jobs and the errors."""
    app = Worker([node.address], send_timeout=DEADLINE_S)
    sends = app.sender = Collected()
    note = app.task(name="note")(lambda: None)
    for before, name in zip(" " + names, names, strict=False):
        note.using(job_name=name, request_id=name, depends_on=[before] if name.isupper() else []).send()
    failed = await asyncio.to_thread(deliver_together, sends)
    assert [error.request_id for _, error in failed] == [one.request_id for one in sends if one.job_ids is None]
    assert all(node.jobs[one.job_ids[0]].name == one.request_id for one in sends if one.job_ids)
    return [job.name for job in node.jobs.values()], {one.request_id: type(error) for one, error in failed}


async def test_a_refused_job_costs_no_other_and_a_retryable_one_is_repeated() -> None:
    async with JobsNode() as node:
        node.refusals["a"] = create_error(Code.ALREADY_EXISTS, "NAME_TAKEN")
        node.refusals["b"] = create_error(Code.UNAVAILABLE, "NO_QUORUM")
        assert await deliver(node, "abcd") == (["c", "d", "b"], {"a": NameTaken})
        assert [len(getattr(request, "requests", [request])) for request in node.requests] == [4, 1]


async def test_a_send_that_needs_a_retry_is_not_overtaken_by_the_next_of_its_key() -> None:
    async with JobsNode() as node:
        app = Worker([node.address], send_timeout=DEADLINE_S)
        sends = app.sender = Collected()
        note = app.task(name="note")(lambda: None)
        for name in ("a1", "a2", "b1", "b2"):
            note.using(key=name[0], job_name=name, request_id=name).send()
        node.refusals["a1"] = create_error(Code.UNAVAILABLE, "NO_QUORUM")
        assert not await asyncio.to_thread(deliver_together, sends)
        assert [job.name for job in node.jobs.values()] == ["b1", "a1", "a2", "b2"]


async def test_a_signal_and_a_cancel_give_up_like_a_send(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(breaker, "now_s", lambda: 1.0)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        note = Worker([f"127.0.0.1:{refusing.getsockname()[1]}"], send_timeout=EXPIRING_S).task(name="note")(lambda: 1)
        with pytest.raises(Unavailable, match="no node responds"):
            await asyncio.to_thread(note.signal, "order-7", "paid")
        for call in (note.asignal("order-7", "paid"), note.acancel(key="k"), asyncio.to_thread(note.sent(1).cancel)):
            with pytest.raises(Unavailable, match="nothing was sent"):
                await call


def test_an_unencodable_request_id_is_refused_before_its_send_is_deferred() -> None:
    app = Worker()
    sends = app.sender = Collected()
    note = app.task(name="note")(lambda: None)
    with pytest.raises(InvalidField, match=r"^request_id: "):
        note.using(request_id="caf\udce9").send()
    with pytest.raises(InvalidField, match=r"^request_id: "):
        app.send_many([note.prepare()], request_id="caf\udce9")
    note.using(request_id="café").send()
    assert [one.request_id for one in sends] == ["café"]


def test_a_deferred_job_keeps_the_upstream_jobs_that_it_was_sent_with() -> None:
    app = Worker()
    sends = app.sender = Collected()
    note = app.task(name="note")(lambda: None)
    upstreams: list[int] = []
    for job_id in (1, 2):
        note.using(depends_on=upstreams).send()
        upstreams.append(job_id)
    note.using(depends_on=iter(upstreams)).send()  # type: ignore[arg-type]
    upstreams.clear()
    assert [[*one.specs[0].depends_on] for one in sends] == [[], [1], [1, 2]]


async def test_a_job_with_upstream_jobs_is_sent_after_them() -> None:
    async with JobsNode() as node:
        assert await deliver(node, "abCde") == ([*"abCde"], {})
        assert [len(getattr(request, "requests", ())) for request in node.requests] == [2, 0, 2]


async def test_a_bulk_call_has_a_span(monkeypatch: pytest.MonkeyPatch) -> None:
    provider, exporter, spans = TracerProvider(), InMemorySpanExporter(), Spans(exports=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    spans._tracer = provider.get_tracer("test")
    monkeypatch.setattr(tracing, "spans", spans)
    async with JobsNode() as node:
        await deliver(node, "abC")
    assert [span.name for span in exporter.get_finished_spans()] == ["BulkCreateJobs", "CreateJob"]


async def test_a_node_without_the_bulk_call_gets_the_jobs_singly() -> None:
    async with JobsNode() as node:
        node.script.append(lambda context: context.abort(Code.UNIMPLEMENTED))
        assert await deliver(node, "abc") == ([*"abc"], {})


async def test_full_disks_do_not_hide_an_unknown_outcome() -> None:
    async with JobsNode() as node:
        node.refusals["a"] = create_error(Code.RESOURCE_EXHAUSTED, DisksNearlyFull.default_reason)
        full = refusal(Code.RESOURCE_EXHAUSTED, DisksNearlyFull.default_reason)
        node.script.extend([refusal(Code.UNAVAILABLE, "OUTCOME_UNKNOWN"), lambda _: asyncio.sleep(0), full])
        assert await deliver(node, "ab") == (["b"], {"a": OutcomeUnknown})


async def test_an_outage_is_waited_for_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(create_together, "BULK_REQUESTS", 2)
    monkeypatch.setattr(breaker, "now_s", lambda: 0.0)
    async with JobsNode() as node:
        node.script.extend([lambda _: asyncio.sleep(0), last(refusal(Code.UNAVAILABLE, "NO_QUORUM"), monkeypatch)])
        assert await deliver(node, "abcdeF") == ([*"ab"], dict.fromkeys("cde", NoQuorum) | {"F": Unavailable})
        assert len(node.requests) == 2
