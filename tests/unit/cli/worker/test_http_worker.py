"""Tests `raftsched worker --http` between a real node and a real web server, whose responses the payloads dictate."""

import json
import queue
import sys
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import aiohttp
import pytest

from raftsched.cli.worker.http_handler import _cause
from raftsched.cli.worker.http_worker import HttpWorker
from raftsched.client import Execution, ExecutionState, RetryPolicy, SyncClient
from raftsched.client.messages.results import MAX_RESULT_BYTES
from raftsched.model.http_responses import retry_after_ms
from tests.cluster.processes import Process
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, EXPIRING_S, until

QUEUE = "posted"
TWICE = RetryPolicy(max_attempts=2, initial_backoff=timedelta(milliseconds=10))
HELD: queue.Queue[tuple[str, str]] = queue.Queue()


class Application(BaseHTTPRequestHandler):
    """Responds as the payload dictates at the first attempt, and otherwise echoes the request's headers."""

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.headers["Raftsched-Attempt"] != "1":
            order = {}
        if order.get("report"):
            HELD.put(("began", self.headers["Raftsched-Execution-Id"]))
        if order.get("hold") and self.rfile.read(1) == b"" and order.get("report"):
            HELD.put(("closed", self.headers["Raftsched-Execution-Id"]))
        if order.get("hold") or order.get("hang_up"):
            return
        body = order.get("body", json.dumps(dict(self.headers))).encode().ljust(order.get("size", 0))
        self.send_response(order.get("status", 200))
        for name, value in {"Content-Length": str(len(body)), **order.get("headers", {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Application) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/jobs"
        server.shutdown()


@pytest.fixture(scope="module")
def client(cli: CommandLine, url: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncClient]:
    command = [sys.executable, "-m", "raftsched", "worker", "--http", url, "--queue", QUEUE, "--http-header", "x-a:b"]
    command += ["--namespace", "posted"]
    environment = {"RAFTSCHED_NODES": cli.nodes, "RAFTSCHED_HTTP_HEADERS": "Authorization: Bearer s3cret\r\n"}
    worker = Process("worker", command, tmp_path_factory.mktemp("http") / "log", environment)
    worker.start()
    try:
        with SyncClient([cli.nodes], namespace="posted") as client:
            yield client
            for letter in list(client.dead_letters(namespace="posted")):
                client.delete(letter.execution.job_id)
    finally:
        worker.kill()


def run(client: SyncClient, order: dict[str, Any], *, to: str = QUEUE, retry: RetryPolicy = TWICE) -> Execution:
    job = client.create("mail/send", queue=to, payload=order, retry=retry)
    ends = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER)
    (ended,) = until(lambda: [one for one in client.executions(job.id) if one.state in ends], "the end")
    return client.get_execution(ended.id)


@pytest.mark.suite("long")
def test_the_request_describes_the_execution_and_the_response_is_the_result(client: SyncClient) -> None:
    execution = run(client, {"status": 201})
    headers = json.loads(client.get_result(execution.id))
    assert datetime.fromisoformat(headers["Raftsched-Scheduled-For"]) == execution.scheduled_for
    assert headers["Idempotency-Key"].startswith(f"{execution.job_id}@")
    expected = {
        "Authorization": "Bearer s3cret",
        "X-A": "b",
        "Content-Type": "application/json",
        "Raftsched-Handler": "mail/send",
        "Raftsched-Execution-Id": str(execution.id),
        "Raftsched-Token": str(execution.token),
    }
    assert {name: headers[name] for name in expected} == expected


@pytest.mark.parametrize(
    ("content_type", "body", "value"),
    [
        ("application/json", '{"sent": 2}', {"sent": 2}),
        ("Application/JSON; charset=utf-8", '"sent"', "sent"),
        ("application/vnd.api+json", "[2]", [2]),
        ("text/plain", "[2]", b"[2]"),
        ("application/json", "", b""),
    ],
)
def test_only_a_whole_json_response_is_a_json_result(
    client: SyncClient, content_type: str, body: str, value: object
) -> None:
    execution = run(client, {"body": body, "headers": {"Content-Type": content_type}})
    assert client.get_value(execution.id) == value
    assert client.get_result(execution.id) == body.encode()


def test_the_longest_response_is_stored_whole(client: SyncClient) -> None:
    order = {"body": "1", "size": MAX_RESULT_BYTES, "headers": {"Content-Type": "application/json"}}
    assert client.get_value(run(client, order).id) == 1


@pytest.mark.parametrize("size", [MAX_RESULT_BYTES + 1, 2 * MAX_RESULT_BYTES])
def test_a_response_that_is_too_large_for_a_result_fails_permanently(client: SyncClient, size: int) -> None:
    ended = run(client, {"size": size})
    assert (ended.state, len(ended.attempts)) == (ExecutionState.DEAD_LETTER, 1)
    assert f"the response has {size:,} bytes; at most 4,194,304 are allowed" in ended.error


@pytest.mark.parametrize("headers", [{"Set-Cookie": "a" * 100_000}, {f"X-{number}": "a" for number in range(1_000)}])
def test_a_response_may_have_long_and_many_headers(client: SyncClient, headers: dict[str, str]) -> None:
    execution = run(client, {"headers": headers})
    assert (execution.state, execution.attempt) == (ExecutionState.SUCCEEDED, 1)


@pytest.mark.parametrize(
    ("order", "error_class"),
    [
        ({"status": 503}, "http.Status503"),
        ({"status": 429, "headers": {"Retry-After": "soon"}}, "http.Status429"),
        *(({"status": status}, f"http.Status{status}") for status in (408, 425, 429)),
        ({"hang_up": True}, "http.NoAnswer"),
        ({"body": "cut", "headers": {"Content-Length": "100"}}, "http.NoAnswer"),
    ],
)
def test_a_transient_failure_is_retried(client: SyncClient, order: dict[str, Any], error_class: str) -> None:
    execution = run(client, order)
    assert execution.state is ExecutionState.SUCCEEDED
    assert [attempt.error_class for attempt in execution.attempts] == [error_class, ""]


@pytest.mark.parametrize(
    ("order", "error"),
    [
        ({"status": 404, "body": "no such user"}, "HTTP 404 Not Found: no such user"),
        ({"status": 307, "headers": {"Location": "/jobs/"}}, "not followed; this one leads to /jobs/"),
    ],
)
def test_a_refusal_fails_permanently(client: SyncClient, order: dict[str, Any], error: str) -> None:
    execution = run(client, order)
    assert (execution.state, execution.attempt) == (ExecutionState.DEAD_LETTER, 1)
    assert execution.error.endswith(error)


def test_no_failure_quotes_the_url() -> None:
    error = aiohttp.ConnectionTimeoutError("Connection timeout to host http://127.0.0.1:8000/jobs?key=s3cret")
    assert _cause(error) == "Connection timeout to host the URL"


def test_retry_after_replaces_the_backoff(client: SyncClient) -> None:
    slow = RetryPolicy(initial_backoff=timedelta(hours=1))
    first, second = run(client, {"status": 429, "headers": {"Retry-After": "1"}}, retry=slow).attempts
    assert second.lease_time - first.end_time >= timedelta(seconds=1)


def test_a_cancel_closes_the_connection(client: SyncClient) -> None:
    client.create("slow", queue=QUEUE, payload={"hold": True, "report": True})
    _, execution = HELD.get(timeout=DEADLINE_S)
    client.cancel_execution(int(execution))
    assert HELD.get(timeout=DEADLINE_S) == ("closed", execution)


def test_a_worker_with_named_handlers_gives_up_on_a_silent_server(
    cli: CommandLine, client: SyncClient, url: str
) -> None:
    worker = HttpWorker([cli.nodes], url, handlers=["mail/send"], headers=[], timeout_s=EXPIRING_S)
    worker.queues, worker.namespace = ["impatient"], client.namespace
    other = client.create("other", queue="impatient", payload={})
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        assert run(client, {"hold": True}, to="impatient").attempts[0].error == f"no response within {EXPIRING_S} s"
        assert [one.state for one in client.executions(other.id)] == [ExecutionState.PENDING]
        client.cancel(other.id)
    finally:
        worker.stop()
        thread.join()


@pytest.mark.parametrize(
    ("headers", "delay_ms"),
    [
        ({}, 0),
        ({"Retry-After": "-5"}, 0),
        ({"Retry-After": "0"}, 1),
        ({"Retry-After": "1.5"}, 1_500),
        ({"Retry-After": "9" * 5_000}, 30 * 86_400_000),
        ({"Retry-After": "Tue, 01 Jan 2030 00:02:00 GMT"}, 120_000),
        ({"Retry-After": "Tue Jan  1 00:02:00 2030"}, 120_000),
        ({"Retry-After": "Wed, 01 Jan 2020 00:00:09 GMT"}, 1),
        ({"Retry-After": "Wed, 01 Jan 2020 00:00:09 GMT", "Date": "Wed, 01 Jan 2020 00:00:00 GMT"}, 9_000),
    ],
)
def test_retry_after_is_read_in_each_form(headers: dict[str, str], delay_ms: int) -> None:
    assert retry_after_ms(headers, datetime(2030, 1, 1, tzinfo=UTC)) == delay_ms


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--http", "localhost:8000"], "--http: give an http or https URL"),
        (["--http", "http://localhost:99999"], "give an http or https URL"),
        (["--http", "http://localhost", "--http-header", "s3cret"], "header 1 is not 'Name: value'"),
        (["--http", "http://localhost", "--shell"], "give either"),
        (["--shell", "--handler", "a"], "go with --http"),
    ],
)
def test_wrong_options_are_named(cli: CommandLine, arguments: list[str], message: str) -> None:
    result = cli.run("worker", *arguments, "--queue", QUEUE)
    assert result.exit_code == 2
    assert message in result.stderr
    assert "s3cret" not in result.output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["--shell"], "--shell needs --queue"), (["--http", "http://localhost"], "--http needs --queue or --handler")],
)
def test_a_worker_without_an_application_must_say_which_jobs_it_takes(
    cli: CommandLine, arguments: list[str], message: str
) -> None:
    result = cli.run("worker", *arguments)
    assert (result.exit_code, message in result.stderr) == (2, True)
