"""Fills a store with many jobs that have run once, and with the few that an operator looks for.

The release that a run compares with fills the store, so this file also runs in another checkout's environment.
"""

import gc
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np

from bench.apply_hot_path import Bench
from bench.midnight.columns import Templates, draw
from bench.midnight.load import QUEUES, ZONES, Load
from bench.midnight.state import report
from bench.midnight.stores import DUE_MS, cached, create_jobs, filling
from bench.support.progress import Progress
from raftsched import __version__
from raftsched.api.jobs.creation import convert_request
from raftsched.api.named_schedules.commands import Portion, command_of
from raftsched.api.named_schedules.edits import Changes
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.client import JobSpec, Worker
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.convert import node_message
from raftsched.dispatch.worker_messages import fail_commands
from raftsched.internal.v1.command_pb2 import Command, ScheduleRequest
from raftsched.model import levels
from raftsched.state.results import JobsCreated, Leased, Rejected, SchedulesChanged, SessionOpened
from raftsched.store import keys
from raftsched.v1 import job_pb2, worker_pb2

HOSTS = [f"host{number}" for number in range(10)]
COMMANDS = ("backup", "rotate-logs", "renew-certificates")
# The jobs are created in this many parts. Each has its share of the named schedules, and ends with some unusual jobs.
PARTS = 100
# The unusual jobs of each part, as arguments of a JobSpec. The jobs on the queue "broken" fail permanently.
UNUSUAL: dict[str, dict[str, Any]] = {
    **{f"broken-{at}": {"handler": f"export-{at}", "queue": "broken"} for at in range(3)},
    "paused": {"handler": "h0"},
    "rare": {"handler": "rare", "queue": "rare", "labels": {"team": "rare"}},
    "elsewhere": {"handler": "h0", "namespace": "rare"},
}
_BATCH = 5_000
_DUE = datetime.fromtimestamp(DUE_MS / 1_000, UTC)
_app = Worker()


@_app.task(name="remind")
def _remind(user: int) -> None: ...


def total(jobs: int) -> int:
    """Returns the number of all jobs in the store for `jobs`, without the few of its workflow."""
    return jobs + jobs // 10 + PARTS * len(UNUSUAL) + len(HOSTS) * len(COMMANDS)


def _apply(bench: Bench, command: Command, count: int = 0) -> object:
    result = bench.apply("other", command, count)
    assert not isinstance(result, Rejected), result
    return result


def _daily(zone: str = "UTC") -> dict[str, Any]:
    due = _DUE.astimezone(ZoneInfo(zone))
    return {"cron": f"{due.minute} {due.hour} * * *", "time_zone": zone}


def _batches(count: int, part: int) -> Iterator[range]:
    numbers = range(count * part // PARTS, count * (part + 1) // PARTS)
    return (numbers[first : first + _BATCH] for first in range(0, len(numbers), _BATCH))


def _save_schedules(bench: Bench, users: range) -> None:
    """Saves a weekly schedule for each user, with the SDK's request and the API's conversion. None is due for days."""
    request = job_pb2.ChangeSchedulesRequest(omit_jobs=True)
    for user in users:
        cron = f"0 {user % 24} * * {(_DUE.isoweekday() + 4) % 7}"
        request.changes.append(_remind.recurring(f"{user}/weekly", cron=cron).prepare(user).change)
    edits = Changes(request).edits
    while edits:
        portion = Portion(ScheduleRequest(namespace="default", count=len(edits)), edits, 0, omits_jobs=True)
        changed = _apply(bench, command_of([portion], bench.now_ms, no_calendar), len(edits))
        assert isinstance(changed, SchedulesChanged), changed
        (outcome,) = changed.outcomes
        assert outcome.error is None, outcome.error
        edits = edits[len(outcome.found) :]


def _host_jobs() -> Iterator[JobSpec]:
    for host in HOSTS:
        for command in COMMANDS:
            payload = {"command": f"/usr/local/bin/{command}", "env": {}, "stdin": None, "user": None}
            labels = {"crontab.source": host, "host": host}
            yield JobSpec("shell.run", name=f"{host}/{command}", payload=payload, queue=host, labels=labels, **_daily())


def _create_unusual(bench: Bench, part: int) -> int:
    """Returns the id of the job that is to be paused."""
    batcher = Batcher("default")
    for name, own in UNUSUAL.items():
        batcher.add(JobSpec(name=f"{name}-{part}", **_daily(), **own))
    created = _apply(bench, convert_request(batcher.batch, bench.now_ms, no_calendar))
    assert isinstance(created, JobsCreated), created
    return created.job_ids[list(UNUSUAL).index("paused")]


def _create(bench: Bench, jobs: int) -> list[int]:
    """Returns the ids of the jobs that are to be paused."""
    to_pause = []
    rng, progress = np.random.default_rng(3), Progress("jobs created", jobs)
    templates = Templates([*map(_daily, ZONES)], bench.now_ms)
    for part in range(PARTS):
        for batch in _batches(jobs, part):
            columns = draw(rng, np.arange(batch.start, batch.stop), rng.integers(len(ZONES), size=len(batch)))
            _apply(bench, templates.command(columns), len(batch))
            progress.add(len(batch))
        for users in _batches(jobs // 10, part):
            _save_schedules(bench, users)
        to_pause.append(_create_unusual(bench, part))
    create_jobs(bench, _host_jobs())
    steps = next(Load(40, jobs, frozenset({"workflows"})).workflows(_DUE))
    _apply(bench, create_workflow_command([node_message(step, "default") for step in steps], "flow", bench.now_ms))
    bench.commit()
    return to_pause


def _fail(bench: Bench, leased: Leased) -> None:
    failed, times = worker_pb2.Fail(), {"started_ms": bench.now_ms, "ended_ms": bench.now_ms}
    for execution in leased.executions:
        failed.failures.add(token=leased.token, execution_id=execution, error="disk full", permanent=True, **times)
    for command, count in fail_commands(failed):
        _apply(bench, command, count)


def _run_once(bench: Bench, jobs: int) -> None:
    """Runs the jobs' first tick, and in the next seconds its retries."""
    shards, queues, progress = range(keys.SHARDS), [*QUEUES, *HOSTS, "rare", "broken"], Progress("jobs run", jobs)
    bench.now_ms = DUE_MS
    opened = _apply(bench, Command(open_session={"worker": "history", "queues": queues, "ttl_ms": 3_600_000}))
    assert isinstance(opened, SessionOpened), opened
    lease = {"session": opened.session, "limit": 4_000, "payload_bytes_limit": 1 << 20}
    for now_ms in range(DUE_MS, DUE_MS + 5_000, 1_000):
        bench.now_ms = now_ms
        while (bench.machine.next_due_ms(shards) or keys.MAX_MS) <= now_ms:
            _apply(bench, Command(fire={"shards": shards, "limit": _BATCH}))
            while queue := next(filter(bench.machine.leasable, queues), None):
                leased = _apply(bench, Command(lease={**lease, "queues": [queue]}))
                assert isinstance(leased, Leased), leased
                assert len(leased.executions), f"the ready executions of {queue} could not be leased"
                if queue == "broken":
                    _fail(bench, leased)
                else:
                    progress.add(report(bench, leased, range(len(leased.executions))))
    assert not any(bench.machine.ready_by_queue.values()), "some executions could not be leased"
    _apply(bench, Command(close_session={"session": opened.session, "all_reported": True}))
    bench.commit()


def filled_store(jobs: int, cache: Path) -> Path:
    """Returns the directory in `cache` with this release's store. Fills the store if it is missing."""

    def fill(store: Path) -> None:
        with filling(store) as bench:
            to_pause = _create(bench, jobs)
            _run_once(bench, jobs)
            for job in to_pause:
                _apply(bench, Command(pause_job={"job": job}))
            bench.commit()

    return cached(cache / f"{__version__}_{levels.HIGHEST}_questions_{jobs}", fill)


def filled_store_of(python: str, jobs: int, cache: Path) -> Path:
    """Like `filled_store`, for the release that is installed in the interpreter `python`."""
    return Path(subprocess.check_output([python, "-m", "bench.questions.store", str(jobs), cache], text=True).strip())


if __name__ == "__main__":
    # Nodes run with this threshold too.
    gc.set_threshold(20_000)
    print(filled_store(int(sys.argv[1]), Path(sys.argv[2])))
