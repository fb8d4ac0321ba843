"""Defines the loads: which flows each runs, which results they must return, and the figures that it gives."""

from collections.abc import Callable
from typing import NamedTuple

from bench.flows.systems import Application, Outcome

STEPS_OF_A_SHORT_FLOW = 10
_WARM_UP_STEPS = 20

Figures = dict[str, float]


class Load(NamedTuple):
    """`measure` gets the size. A system that lacks `flow` skips the load."""

    flow: str
    size: int
    measure: Callable[[Application, int], Figures]


def _summed(application: Application, flow: str, size: int, count: int = 1) -> Outcome:
    """Runs flows that add up the numbers below `size`, and checks their results."""
    outcome, total = application.run(flow, size, count), sum(range(size))
    assert outcome.results == [total] * count, f"{flow} returned {outcome.results}, and not {total} for each flow"
    return outcome


def warm_up(application: Application) -> None:
    _summed(application, "steps", _WARM_UP_STEPS)


def steps(application: Application, size: int) -> Figures:
    return {"steps_s": _summed(application, "steps", size).elapsed_s}


def at_once(application: Application, size: int) -> Figures:
    outcome = _summed(application, "steps", STEPS_OF_A_SHORT_FLOW, size)
    return {
        "flows_per_s": size / outcome.elapsed_s,
        "server_cpu_s": outcome.server_cpu_s,
        "all_cpu_s": outcome.all_cpu_s,
    }


def wakes(application: Application, size: int) -> Figures:
    def wake_s(entries: int) -> float:
        (result,) = application.run("wakes", entries).results
        assert result["total"] == sum(range(entries)), f"wakes returned {result} for {entries} steps"
        return float(result["wake_s"])

    long_s, short_s = wake_s(size), wake_s(0)
    return {"wake_ms": long_s * 1e3, "entry_us": (long_s - short_s) / size * 1e6}


def loop(application: Application, size: int) -> Figures:
    (starts,) = application.run("loop", size).results
    assert len(starts) == size + 1, f"the loop continued {len(starts) - 1} times, and not {size}"
    tenth, figures = max(1, size // 10), {}
    for name, (start, end) in {"first": (starts[0], starts[tenth]), "last": (starts[-1 - tenth], starts[-1])}.items():
        figures[f"{name}_rounds_ms"] = (end[0] - start[0]) / tenth * 1e3
        figures[f"{name}_rounds_cpu_ms"] = (end[1] - start[1]) / tenth * 1e3
    return figures


def children(application: Application, size: int) -> Figures:
    return {"children_s": _summed(application, "children", size).elapsed_s}


# The children come last, so that the other loads meet the same store in the turns that omit them.
LOADS = {
    "steps": Load("steps", 1_000, steps),
    "at_once": Load("steps", 200, at_once),
    "wakes": Load("wakes", 3_000, wakes),
    "loop": Load("loop", 300, loop),
    "children": Load("children", 1_000, children),
}
