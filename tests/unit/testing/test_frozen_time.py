"""A LocalCluster works under freezegun, whether the time is frozen before or after the cluster starts.

The tests run in one subprocess. freezegun inspects every imported module, which takes seconds in a long test run.
"""

import sys
from pathlib import Path

import pytest

from tests.released.releases import output_of
from tests.waiting import DEADLINE_S

SCRIPT = """
import asyncio, faulthandler, sys, time
from datetime import UTC, datetime

import freezegun
from raftsched.client import RetryPolicy, WaitTimeout, Worker, current_context

faulthandler.dump_traceback_later(float(sys.argv[1]), exit=True)
app = Worker()
ONCE = RetryPolicy(max_attempts=1)

@app.task
async def year() -> int:
    await asyncio.sleep(0.001)
    return datetime.now(UTC).year

@app.task(run_timeout=0.1, retry=ONCE)
def hang() -> None:
    current_context().cancelled.wait()

@app.task(run_timeout=600, retry=ONCE)
def travel() -> None:
    with freezegun.freeze_time("2099-01-01"):
        # The watchdog reports progress in the same check in which it enforces the run timeout.
        current_context().progress(1)
        while cluster.client.get_execution(current_context().execution_id).progress is None:
            current_context().raise_if_cancelled()
            time.sleep(0.01)

def check(frozen_year):
    sent = year.using(delay=60).send()
    try:
        sent.result(0.05)
    except WaitTimeout:
        cluster.advance(60)
    else:
        raise AssertionError("a job has run by itself")
    assert sent.result() == frozen_year
    hang.send()
    assert "run timeout" in str(cluster.run_one().error)
    travel.send()
    assert cluster.run_one().error is None
    print("checked")

with freezegun.freeze_time("2001-01-01"):
    from raftsched.testing import LocalCluster

    with LocalCluster(app, raise_errors=False) as cluster:
        assert cluster.now == datetime(2001, 1, 1, tzinfo=UTC)
        check(2001)
with LocalCluster(app, raise_errors=False) as cluster:
    with freezegun.freeze_time("2040-01-01"):
        check(2040)
    check(datetime.now(UTC).year)
"""


@pytest.mark.suite("long")
def test_waits_timeouts_and_sleeps_take_real_time(tmp_path: Path) -> None:
    assert output_of(sys.executable, "-c", SCRIPT, 2 * DEADLINE_S, cwd=tmp_path).count("checked") == 3
