"""Fills a store with a day's jobs and a full history, directly through the state machine, and keeps it for a run.

Each checkout fills its own store, so this file also runs in another checkout's environment.
"""

import gc
import pickle
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import astuple
from pathlib import Path

import numpy as np

from bench.apply_hot_path import Bench
from bench.day.plan import Day
from bench.midnight.columns import Templates, draw
from bench.midnight.load import QUEUES, ZONES
from bench.midnight.state import report
from bench.midnight.stores import cached, create_columns, filling
from bench.support.progress import Progress
from raftsched import __version__
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.state.results import Fired, Leased, SessionOpened
from raftsched.store import keys
from raftsched.store.jobs.job_heads import JobHeads
from raftsched.store.meta.meta_keys import META_REMOVED

# The history's midnight drains in about this time, and so takes as long to expire.
_DRAIN_S = 50
_LEASE_SIZE = 4_000
# Each scattered execution dirties a page. Larger commits would leave more free pages in the file than a node does.
_EXECUTIONS_PER_COMMIT = 40_000
_HEADS_PER_COMMIT = 1 << 19


def _creates(bench: Bench, day: Day) -> Iterator[Command]:
    rng, templates = np.random.default_rng(2), Templates(day.schedules, bench.now_ms)
    for numbers, is_midnight, first_ms in day.timings():
        schedules = np.where(is_midnight, 1 + rng.integers(len(ZONES), size=len(numbers)), 0)
        yield templates.command(draw(rng, numbers, schedules, np.where(is_midnight, 0, first_ms)))


def _give_past_runs(bench: Bench, day: Day) -> None:
    """Makes each job look as if it had run one period before its first tick, and retention had removed that run.

    A tick looks up the job's previous run, unless there has been none. Really running all jobs would take hours.
    """
    context, removed = bench.machine._context, max(day.period_s, day.age_s + 1) * day.rate
    for first in range(1, day.jobs + 1, _HEADS_PER_COMMIT):
        heads = JobHeads(context.writer, np.arange(first, min(first + _HEADS_PER_COMMIT, day.jobs + 1)))
        first_s = (heads["scheduled_for_ms"] - day.created_ms) // 1_000
        heads.records["last_execution"] = 1 + (first_s * day.rate + heads.ids % day.rate) % removed
        heads.write()
        bench.commit()
    context.state.executions = removed
    context.writer.put(context.tables.meta, META_REMOVED, keys.pack_id(removed))


def _fire(bench: Bench, most: int) -> None:
    shards = range(keys.SHARDS)
    while most > 0 and (bench.machine.next_due_ms(shards) or keys.MAX_MS) <= bench.now_ms:
        fired = bench.apply("fire", Command(fire={"shards": shards, "limit": min(most, 5_000)}), 0)
        assert isinstance(fired, Fired), fired
        most -= fired.count


def _run_ready(bench: Bench, session: int) -> int:
    """Leases and reports all ready executions. Returns the number of successes."""
    lease, succeeded = {"session": session, "queues": QUEUES, "limit": _LEASE_SIZE, "payload_bytes_limit": 1 << 20}, 0
    while any(map(bench.machine.leasable, QUEUES)):
        leased = bench.apply("lease", Command(lease=lease), 0)
        assert isinstance(leased, Leased), leased
        assert len(leased.executions), "ready executions could not be leased"
        succeeded += report(bench, leased, range(len(leased.executions)))
    return succeeded


def _make_history(bench: Bench, day: Day) -> None:
    """Runs the jobs for the retention's age, a second at a time. Only the last second's retries stay unfinished."""
    opening = {"worker": "history", "queues": QUEUES, "ttl_ms": 3_600_000}
    opened = bench.apply("other", Command(open_session=opening), 0)
    assert isinstance(opened, SessionOpened), opened
    progress, uncommitted = Progress("executions run", day.level), 0
    for now_ms in range(day.created_ms + 1_000, day.epoch_ms + 1, 1_000):
        bench.now_ms = now_ms
        _fire(bench, day.rate + day.due // _DRAIN_S + 100 if now_ms < day.epoch_ms else day.jobs)
        progress.add(succeeded := _run_ready(bench, opened.session))
        if (uncommitted := uncommitted + succeeded) >= _EXECUTIONS_PER_COMMIT:
            bench.commit()
            uncommitted = 0
    assert not any(bench.machine.ready_by_queue.values()), "some executions of the history could not be leased"
    bench.apply("other", Command(close_session={"session": opened.session, "all_reported": True}), 0)
    bench.commit()


def filled_store(day: Day, cache: Path) -> Path:
    """Returns the directory in `cache` with this release's store for the day. Fills the store if it is missing."""

    def fill(store: Path) -> None:
        with filling(store) as bench:
            bench.now_ms = day.created_ms
            create_columns(bench, _creates(bench, day), day.jobs)
            _give_past_runs(bench, day)
            _make_history(bench, day)

    return cached(cache / "_".join(map(str, (__version__, levels.HIGHEST, "old_day", *astuple(day)))), fill)


def filled_store_of(python: str, day: Day, cache: Path) -> Path:
    """Like `filled_store`, for the release that is installed in the interpreter `python`."""
    command = [python, "-m", "bench.day.store", str(cache)]
    return Path(subprocess.check_output(command, input=pickle.dumps(day)).decode().strip())


if __name__ == "__main__":
    # Nodes run with this threshold too.
    gc.set_threshold(20_000)
    print(filled_store(pickle.load(sys.stdin.buffer), Path(sys.argv[1])))
