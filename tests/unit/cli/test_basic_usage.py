"""Tests the most basic usage against a real node: run a job now, run it later, and wait for the result."""

import asyncio
from datetime import timedelta

import pytest

from raftsched.client import Context, JobFailed, JobNotFound, RetryPolicy, SyncClient, WaitTimeout, Worker
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, EXPIRING_MS, EXPIRING_S


@pytest.mark.parametrize(
    "flags",
    [
        (),
        ("--run-at", "in 5m"),
        ("--run-at", "2h ago"),
        ("--every", "1h", "--start", "now"),
        ("--cron", "H 9 * * *", "--start", "now", "--end", "in 30d"),
    ],
)
def test_a_repeated_command_gives_the_same_job(cli: CommandLine, flags: tuple[str, ...]) -> None:
    command = ("job", "create", "x", "--queue", "unserved", "--request-id", f"repeat {flags}", *flags)
    first, again = cli.document(*command), cli.document(*command)
    assert (again["id"], again["existed"], again["run_at"]) == (first["id"], True, first["run_at"])


async def test_waiting_ends_with_the_result_or_with_the_reason_why_there_is_none(cli: CommandLine) -> None:
    app = Worker([cli.nodes], queues=["waited"])

    @app.handler("echo")
    async def echo(ctx: Context, payload: bytes) -> bytes:
        if ctx.attempt == 1:
            raise ConnectionError("not yet")
        return payload

    def wait() -> None:
        with SyncClient([cli.nodes]) as client:
            job = client.create("echo", queue="waited", payload="hi", retry=RetryPolicy(2, timedelta()))
            assert client.wait_result(job, timeout=DEADLINE_S) == b"hi"
            assert client.wait_result(job.id) == b"hi"
            assert client.wait_result(client.trigger(job.id, payload="again"), timeout=DEADLINE_S) == b"again"
            with pytest.raises(JobFailed, match=r"(?s)DEAD_LETTER: .*not yet") as failed:
                client.wait_result(client.create("echo", queue="waited", retry=RetryPolicy(1)), timeout=DEADLINE_S)
            client.discard([int(failed.value.metadata["execution_id"])])
            later = client.create("echo", queue="waited", delay=timedelta(hours=1))
            with pytest.raises(WaitTimeout, match=f"No result after {EXPIRING_S} s"):
                client.wait_result(later, timeout=timedelta(milliseconds=EXPIRING_MS))
            client.cancel(later.id)
            with pytest.raises(JobFailed, match="CANCELLED and has not run"):
                client.wait_result(later)
            with pytest.raises(JobNotFound):
                client.wait_result(1 << 40)

    serving = asyncio.create_task(app.serve())
    try:
        await asyncio.to_thread(wait)
    finally:
        app.stop()
        await serving


def test_a_wait_that_times_out_says_why_the_job_waits(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.client.calls.waiting.LAST_POLL_S", DEADLINE_S)
    with SyncClient([cli.nodes]) as client:
        run = client.trigger(client.create("x", queue="misspelt", delay=3_600).id)
        with pytest.raises(WaitTimeout, match=r"no worker.*misspelt"):
            client.wait_result(run, timeout=EXPIRING_S)


def test_an_update_finds_a_job_by_name_and_reads_times_in_its_zone(cli: CommandLine) -> None:
    named = ("--name", "in-tokyo", "--namespace", "east")
    job = cli.document("job", "create", "x", *named, "--cron", "0 9 * * *", "--tz", "Asia/Tokyo")
    changed = cli.document("job", "update", *named, "--end", "2090-01-01 12:00")
    assert (changed["id"], changed["time_zone"], changed["end"][:16]) == (job["id"], "Asia/Tokyo", "2090-01-01T03:00")
    assert cli.run("job", "update", *named).exit_code == cli.run("job", "update", "--priority", "1").exit_code == 2
    assert cli.document("job", "update", str(job["id"]), "--name", "renamed")["name"] == "renamed"
