"""The scenarios that only watch a day's load: its midnight, and the catch-up that shows a cluster's capacity."""

from pathlib import Path
from typing import Any

import numpy as np

from bench.day import attempts
from bench.day.run import Run

# Stored executions count as level while they exceed `Day.level` by no more than this many seconds of the normal rate.
_LEVEL_WITHIN_S = 20
# The scenario `capacity` starts the cluster this long after its history has ended.
OUTAGE_S = 120
_CAUGHT_UP_S = 5.0


def is_level(run: Run) -> bool:
    return run.samples[-1].stored <= run.day.level + _LEVEL_WITHIN_S * run.day.rate


def midnight(run: Run, store: Path) -> dict[str, Any]:
    day, succeeded = run.day, [run.new_attempts]
    due_ms, longest_ms = day.midnight_ms, 1_000 * day.longest_s

    def is_drained() -> bool:
        new = attempts.successes(run.new_attempts)
        succeeded.append(new[new["scheduled_ms"] == due_ms])
        return sum(map(len, succeeded)) >= day.due and len(np.unique(np.concatenate(succeeded)["number"])) == day.due

    run.start(store)
    has_drained = is_drained() or run.follow(longest_ms, is_drained)
    drained_ms = int(np.concatenate(succeeded)["ended_ms"].max()) if has_drained else longest_ms
    rested_ms = drained_ms + 1_000 * run.setup.rest_s
    has_levelled = run.follow(longest_ms, lambda: run.now_ms() >= rested_ms and is_level(run))
    spans = {
        "warm-up": (0, 1_000 * day.warm_up_s),
        "normal": (1_000 * day.warm_up_s, due_ms),
        "midnight": (due_ms, drained_ms),
        "after": (drained_ms, max(run.now_ms(), drained_ms + 1)),
    }
    return {
        "drain_s": round((drained_ms - due_ms) / 1_000, 1) if has_drained else None,
        "is_level_again": has_levelled,
        **run.finish(spans, is_behind=not has_drained),
    }


def capacity(run: Run, store: Path) -> dict[str, Any]:
    """Measures how fast a cluster runs the ticks of an outage, and removes the executions that have expired in it."""

    def has_caught_up() -> bool:
        late = attempts.late_s(run.new_attempts)
        return late is not None and late["p99"] < _CAUGHT_UP_S and is_level(run)

    run.start(store, OUTAGE_S)
    began_ms = run.now_ms()
    has_ended = run.follow(1_000 * run.day.longest_s, has_caught_up)
    ended_ms = run.now_ms()
    return {
        "capacity_per_s": round(run.day.rate * ended_ms / (ended_ms - began_ms)) if has_ended else None,
        **run.finish({"catch-up": (began_ms, ended_ms)}),
    }
