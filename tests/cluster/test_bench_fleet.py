"""bench.fleet counts the jobs of a small fleet, recognizes a recovery, and merges its results."""

import json
from pathlib import Path

from bench.fleet import results
from bench.fleet.meter import seconds_to_rate
from bench.fleet.point import Point
from bench.fleet.scenarios import Raftsched
from tests.cluster.bench_system import system as system


def test_every_accepted_send_runs_once(system: Raftsched, tmp_path: Path) -> None:
    point = Point("send", workers=2, handler_ms=1, backlog=0, senders=3, rate=100, warm_up_s=0, measure_s=1)
    figures = system.run(point, tmp_path / "run")
    assert figures["accepted"] == figures["ran"] > 0
    assert [figures[name] for name in ("failed", "ran_twice", "unfinished")] == [0, 0, 0]
    assert list(figures["thread_cores"]) == ["node-1"]


def test_a_small_fleet_finishes_its_backlog_after_a_failover(system: Raftsched, tmp_path: Path) -> None:
    point = Point("failover", nodes=3, workers=2, slots=4, handler_ms=20, backlog=600, warm_up_s=0, measure_s=0)
    figures = system.run(point, tmp_path / "run")
    assert [figures[name] for name in ("ran", "ran_twice", "unfinished", "sessions")] == [600, 0, 0, 2]


def test_the_work_that_workers_hold_at_a_kill_is_no_recovery() -> None:
    curve = [(float(second), ran) for second, ran in enumerate([0, 100, 100, 150, 240, 330, 420])]
    assert seconds_to_rate(curve, 0, 100) == 3
    assert seconds_to_rate(curve, 0, 200) is None


def test_a_point_replaces_only_its_own_earlier_measurement(tmp_path: Path) -> None:
    path = tmp_path / "fleet.json"
    for workers, per_s in ((500, 1), (50, 2), (500, 3)):
        results.merge(path, "raftsched", Point(workers=workers), [{"per_s": per_s}])
    assert [(one["workers"], one["per_s"]) for one in json.loads(path.read_text())["points"]] == [(50, 2), (500, 3)]
