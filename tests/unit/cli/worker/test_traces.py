"""Traces of a real caller and a real worker, as a collector receives them over OTLP."""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from raftsched.client import SyncClient
from raftsched.v1 import job_pb2, job_pb2_grpc
from tests.cluster.processes import ROOT, Process
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.cli.worker import traced_app
from tests.waiting import DEADLINE_S, until

IDS = f"{'1a' * 16}-{'2b' * 8}-01"


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    def __init__(self) -> None:
        self.spans: list[Span] = []
        self.port = 0

    def Export(self, request: trace_service_pb2.ExportTraceServiceRequest, _context: object) -> object:
        self.spans += [span for one in request.resource_spans for scope in one.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()

    def named(self, name: str, count: int) -> list[Span]:
        until(lambda: sum(span.name == name for span in self.spans) == count, f"{count} spans {name!r}")
        return sorted((span for span in self.spans if span.name == name), key=lambda span: span.start_time_unix_nano)

    def ancestors(self, span: Span) -> list[str]:
        parents = [one for one in self.spans if (one.trace_id, one.span_id) == (span.trace_id, span.parent_span_id)]
        return [name for parent in parents for name in (parent.name, *self.ancestors(parent))]


@pytest.fixture
def collector() -> Iterator[Collector]:
    collector, server = Collector(), grpc.server(ThreadPoolExecutor(1))
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(collector, server)
    collector.port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield collector
    server.stop(None).wait()


@pytest.mark.suite("long")
def test_a_trace_leads_from_the_caller_through_each_attempt_into_the_handler(
    cli: CommandLine, collector: Collector, tmp_path: Path
) -> None:
    environment = {
        "RAFTSCHED_NODES": cli.nodes,
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.port}",
        "OTEL_BSP_SCHEDULE_DELAY": "50",
        "no_grpc_proxy": "127.0.0.1",
    }
    command = [sys.executable, "-m", "raftsched", "worker", f"{traced_app.__name__}:app", "--trace"]
    worker = Process("worker", command, tmp_path / "log", environment)
    worker.start()
    try:
        subprocess.run([sys.executable, "-m", traced_app.__name__], cwd=ROOT, env=os.environ | environment, check=True)
        for kind in traced_app.KINDS:
            failed, succeeded = collector.named(f"run {kind}", 2)
            assert (failed.status.code, failed.status.message) == (Status.STATUS_CODE_ERROR, "KeyError: 'not yet'")
            assert succeeded.status.code == Status.STATUS_CODE_UNSET
            for inside in collector.named(f"inside {kind}", 2):
                assert collector.ancestors(inside) == [f"run {kind}", "CreateJob", "request"]
        assert collector.ancestors(*collector.named("run triggered", 1)) == ["TriggerJob", "request"]
        (tick,), (request,) = collector.named("run recurring", 1), collector.named("request", 1)
        assert not tick.parent_span_id
        assert [link.trace_id for link in tick.links] == [request.trace_id]
    finally:
        worker.kill()


@pytest.mark.parametrize(
    ("parent", "state", "seen"),
    [
        (f"00-{IDS}", "a=b, c=d", f"00-{IDS}|a=b, c=d"),
        (f"01-{IDS}-more", "a=" + "b" * 600, f"00-{IDS}|"),
        (f"00-{'0' * 32}-{'2b' * 8}-01", "a=b", "|"),
        (f"00-{IDS}-more", "a=b", "|"),
        ("hello", "a=b", "|"),
    ],
    ids=["valid", "later version", "zeros", "extra field", "nonsense"],
)
def test_a_worker_without_traces_passes_a_valid_context_on(
    cli: CommandLine, parent: str, state: str, seen: str
) -> None:
    payload = rb'{"command": "echo \"$TRACEPARENT|$TRACESTATE\""}'
    job = job_pb2.Job(namespace="traced", handler="shell.run", queue=SHELL_QUEUE, payload=payload, delay={})
    with grpc.insecure_channel(cli.nodes) as channel, SyncClient([cli.nodes]) as client:
        created = job_pb2_grpc.JobServiceStub(channel).CreateJob(
            job_pb2.CreateJobRequest(job=job), metadata=[("traceparent", parent), ("tracestate", state)]
        )
        assert client.wait_result(client.get(created.job.id, linearizable=True), DEADLINE_S).decode().strip() == seen


@pytest.mark.suite("long")
def test_a_worker_without_traces_does_not_import_the_library() -> None:
    program = "import sys, raftsched.cli.worker.command; sys.exit('opentelemetry' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
