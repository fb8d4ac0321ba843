"""Takes one system through the phases of timeline.py, and computes its figures."""

import math
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from bench.schedules.records import Registration, Starts, read_registration
from bench.schedules.systems import System
from bench.schedules.timeline import GAP_S, IDLE_S, Plan, plan_for
from bench.support.measure import percentile

_SAMPLE_SCHEDULES, _SAMPLE_S = 2_000, 5
_LEAST_SETTLE_S = 10
# The time for an application's start, and for the calls that are in flight when its time is up.
_GRACE_S = 60
_POLL_S = 0.5


@contextmanager
def registered(kind: type[System], plan: Plan) -> Iterator[tuple[System, Registration]]:
    """Starts an empty system, and yields it once it has registered. Afterwards, no process and no file remains."""
    with tempfile.TemporaryDirectory(prefix="raftsched-schedules-") as directory, ExitStack() as stack:
        system = kind(Path(directory), stack, plan)
        _watch(system, time.time() + plan.share_s + _GRACE_S, lambda: read_registration(system.directory))
        registration = read_registration(system.directory)
        assert registration is not None, "a call that registers schedules has not returned"
        yield system, registration


def sample_per_s(kind: type[System], count: int) -> float:
    """Returns the rate at which a system registers a few schedules. That system is then discarded."""
    with registered(kind, Plan(min(count, _SAMPLE_SCHEDULES), _SAMPLE_S, _SAMPLE_S, 0)) as (_, sample):
        return sample.registered / sample.took_s


def measure(kind: type[System], count: int, limit_s: float) -> dict[str, Any]:
    """Returns a system's figures. Raises CannotInstall, or AssertionError if the run gives no fair figures."""
    settle_s = _LEAST_SETTLE_S + min(count * kind.settle_ms / 1_000, limit_s / 10)
    plan = plan_for(count, sample_per_s(kind, count), limit_s, settle_s)
    with registered(kind, plan) as (system, (schedules, took_s, began_s, due_s)):
        assert schedules == count or plan.stop_s(began_s) >= began_s + plan.share_s, (
            f"registering was far slower than in the sample, and the due time stopped it at {schedules:,}: run it again"
        )
        idle_from_s, end_s = due_s - GAP_S - IDLE_S, began_s + limit_s
        assert time.time() < idle_from_s, f"registering took {took_s:.0f} s, and so reached into the idle window"
        _watch(system, idle_from_s)
        before_s = _cpu_s()
        _watch(system, idle_from_s + IDLE_S)
        idle_cores = (_cpu_s() - before_s) / IDLE_S
        starts = Starts(system.directory)

        def all_have_started() -> bool:
            starts.read()
            return len(starts.first_s) == schedules

        _watch(system, end_s, all_have_started)
    late_s = [start_s - due_s for start_s in starts.first_s.values() if start_s <= end_s]
    return {
        "registered": schedules,
        "register_s": round(took_s, 2),
        "settled_s": round(idle_from_s - began_s - took_s, 1),
        "idle_cores": round(idle_cores, 3),
        "burst_limit_s": round(end_s - due_s, 1),
        "started": len(late_s),
        "late_s": lateness_s(late_s, schedules),
    }


def lateness_s(late_s: Collection[float], schedules: int) -> dict[str, float | None]:
    """Returns percentiles of all `schedules`. A percentile that falls among those that have not started is None."""
    ordered = sorted(late_s) + [math.inf] * (schedules - len(late_s))
    found = {name: percentile(ordered, share) for name, share in {"p50": 0.5, "p99": 0.99, "max": 1.0}.items()}
    return {name: round(value, 3) if math.isfinite(value) else None for name, value in found.items()}


def _watch(system: System, until_s: float, is_done: Callable[[], object] = lambda: False) -> None:
    """Waits until `is_done`, or at most until the time `until_s`. Raises AssertionError if a process exits."""
    while not is_done() and (left_s := until_s - time.time()) > 0:
        system.require_alive()
        time.sleep(min(_POLL_S, left_s))


def _cpu_s() -> float:
    """Returns the CPU time of all descendants of this process, with that of their children that have exited."""
    total_s = 0.0
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s
