"""A `result()` that has to wait logs why."""

import asyncio
from collections import deque
from typing import Any

import pytest

from raftsched.client import Client, JobFailed, PermissionDenied, WaitTimeout, Worker
from raftsched.client.tasks import slow_waits
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slow_waits, "QUIET_S", 0.0)
    monkeypatch.setattr(slow_waits, "_recent_s", deque(maxlen=5))


@pytest.fixture
def report(address: str) -> Any:
    return Worker([address]).task(name="report", queue="unserved")(lambda: 7)


def lines(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [one.getMessage() for one in caplog.records if one.name == "raftsched.waits" and one.levelname == "WARNING"]


async def test_a_blocking_wait_says_once_that_no_worker_runs(report: Any, caplog: pytest.LogCaptureFixture) -> None:
    sent = await report.asend()
    waiting = asyncio.create_task(asyncio.to_thread(sent.result, DEADLINE_S))
    await eventually(lambda: lines(caplog), "the notice")
    await sent.acancel()
    with pytest.raises(JobFailed):
        await waiting
    (line,) = lines(caplog)
    assert line.startswith("Still waiting for the result of report: ")
    assert "worker" in line


async def test_many_waits_log_a_few_lines(report: Any, caplog: pytest.LogCaptureFixture) -> None:
    sent = await report.asend()
    waits = asyncio.gather(*[sent.aresult(DEADLINE_S) for _ in range(100)], return_exceptions=True)
    await eventually(lambda: len(lines(caplog)) >= 5, "the notices")
    await sent.acancel()
    assert ({*map(type, await waits)}, len(lines(caplog))) == ({JobFailed}, 5)


async def test_a_refused_question_leaves_the_wait_alone(
    report: Any, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise PermissionDenied("Not allowed.")

    monkeypatch.setattr(Client, "explain", refuse)
    sent = await report.asend()
    waiting = asyncio.create_task(sent.aresult(DEADLINE_S))
    (line,) = await eventually(lambda: lines(caplog), "the notice")
    assert f"job {sent.job_id} is unfinished. The cluster did not say why: Not allowed." in line
    await sent.acancel()
    with pytest.raises(JobFailed):
        await waiting


def test_a_short_wait_asks_nothing(report: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slow_waits, "QUIET_S", DEADLINE_S)
    sent = report.send()
    with pytest.raises(WaitTimeout):
        sent.result(EXPIRING_S)
    sent.cancel()
    assert not slow_waits._recent_s
