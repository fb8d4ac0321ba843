"""The loads in which a state machine removes executions. Each has a function that fills a store, and one that counts.

The jobs have the mixed settings. A recurring job runs every hour, and three idle jobs lie between two that run. The
counted removal is never a store's first, so each execution has a predecessor that is gone.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from bench.apply_hot_path import Bench
from bench.instructions.machine import WorkNotDone
from bench.instructions.parts import Parts
from bench.instructions.state_loads import LEASE_SIZE, open_counted
from bench.midnight.load import DEFAULT_TRAITS, Load
from bench.midnight.state import drain
from bench.midnight.stores import DUE_MS, create_jobs
from raftsched.client import JobSpec, Retention
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.limits import HOUR_MS
from raftsched.state.results import Evicted, Reclaimed
from raftsched.store.executions.table import count_removed

# The rows that one command examines, and the time between two commands.
SLICE, SLICE_MS = 1_000, 50
_DUE_TIME = datetime.fromtimestamp(DUE_MS / 1_000, UTC)
_REGISTERED_PER_DUE = 4
# Half an hour after a run, this age spares that run and the one before it.
_AGE_MS = 2 * HOUR_MS


def _one_offs(count: int) -> Iterator[JobSpec]:
    return Load(count, count, frozenset(DEFAULT_TRAITS) - {"cron"}).jobs(_DUE_TIME)


def _recurring(size: int, retention: Retention | None = None) -> Iterator[JobSpec]:
    for number, spec in enumerate(_one_offs(_REGISTERED_PER_DUE * size)):
        start = _DUE_TIME + timedelta(days=300 if number % _REGISTERED_PER_DUE else 0)
        yield replace(spec, run_at=None, every=timedelta(hours=1), start=start, retention=retention)


def _fill(store: Path, size: int, specs: Iterator[JobSpec], runs: int, remove: Callable[[Bench], bool]) -> None:
    """Runs the due jobs `runs` times, and removes what has expired before each further run."""
    bench = Bench(store, 500_000)
    with closing(bench.machine):
        create_jobs(bench, specs)
        for hour in range(runs):
            _remove_all(bench, remove)
            drain(bench, Load(size, size), LEASE_SIZE, DUE_MS + hour * HOUR_MS)
            for session in list(bench.machine.sessions):
                bench.apply("close_session", Command(close_session={"session": session}), 1)
            bench.now_ms += HOUR_MS // 2
            _settle(bench)
        # This stores the time.
        bench.apply("tick", Command(tick={"limit": SLICE}), 1)
        bench.commit()


def _tick_if_due(bench: Bench) -> bool:
    due_ms = bench.machine.next_deadline_ms()
    if is_due := due_ms is not None and due_ms <= bench.now_ms:
        bench.apply("tick", Command(tick={"limit": SLICE}), 1)
    return is_due


def _settle(bench: Bench) -> None:
    """Lets the compaction finish."""
    bench.now_ms += 10_000
    while _tick_if_due(bench):
        bench.now_ms += 10_000


def _remove_all(bench: Bench, remove: Callable[[Bench], bool]) -> None:
    """`remove` applies one command, and returns whether it was the last."""
    while not remove(bench):
        bench.now_ms += SLICE_MS
        _tick_if_due(bench)
    _settle(bench)
    bench.commit()


def _count(store: Path, size: int, parts: Parts, remove: Callable[[Bench], bool]) -> None:
    bench = open_counted(store, parts)
    with closing(machine := bench.machine):
        bench.now_ms, before = machine.now_ms, count_removed(machine.view())
        with parts.counting():
            _remove_all(bench, remove)
        if (removed := count_removed(machine.view()) - before) != size:
            raise WorkNotDone(f"{removed} executions were removed, instead of {size}")


def _reclaim(bench: Bench, age_ms: int = _AGE_MS) -> bool:
    result = bench.apply("reclaim", Command(reclaim={"limit": SLICE, "age_ms": age_ms}), SLICE)
    assert isinstance(result, Reclaimed), result
    return result.done


def _reclaim_by_count(bench: Bench) -> bool:
    return _reclaim(bench, 0)


def _evict(bench: Bench) -> bool:
    quotas = {"limit": SLICE, "executions": SLICE, "value_bytes": 32 << 20}
    result = bench.apply("evict", Command(evict=quotas | {"min_age_ms": _AGE_MS, "spares_own_retention": True}), SLICE)
    assert isinstance(result, Evicted), result
    return result.done


def fill_by_age(store: Path, size: int) -> None:
    _fill(store, size, _recurring(size), 4, _reclaim)


def run_by_age(store: Path, size: int, parts: Parts) -> None:
    _count(store, size, parts, _reclaim)


def fill_one_offs(store: Path, size: int) -> None:
    _fill(store, size, _one_offs(size), 1, _reclaim)


def run_one_offs(store: Path, size: int, parts: Parts) -> None:
    _count(store, size, parts, lambda bench: _reclaim(bench, 1))


def fill_by_budget(store: Path, size: int) -> None:
    _fill(store, size, _recurring(size), 4, _evict)


def run_by_budget(store: Path, size: int, parts: Parts) -> None:
    _count(store, size, parts, _evict)


def fill_by_count(store: Path, size: int) -> None:
    _fill(store, size, _recurring(size, Retention(max_executions=2)), 4, _reclaim_by_count)


def run_by_count(store: Path, size: int, parts: Parts) -> None:
    _count(store, size, parts, _reclaim_by_count)
