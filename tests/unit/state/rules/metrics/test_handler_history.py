"""The history of handlers: accurate quantiles, slowdowns without false alarms, and a bounded table."""

import random
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS
from raftsched.state.commands.record_timings import MAX_HANDLERS
from raftsched.state.memory.handler_timings import HandlerTimings
from raftsched.state.queries.handler_history import Survey
from raftsched.state.results import Done
from raftsched.store.queues import handler_history_rows as layout
from raftsched.store.queues.history_rows import bucket_of
from raftsched.store.records.feed_rows import Source
from tests.unit.state.support.machines import Node, replayed

_BATCHES = count(1)


def commands(node: Node, timings: HandlerTimings) -> Iterator[command_pb2.RecordTimings]:
    while timings:
        taken = timings.take(MAX_HANDLERS, node.now_ms)
        yield command_pb2.RecordTimings(batch=next(_BATCHES), bucket_ms=bucket_of(node.now_ms), by_handler=taken)


def measured(node: Node, runs_ms: dict[str, list[int]]) -> HandlerTimings:
    timings = HandlerTimings()
    for handler, lengths_ms in runs_ms.items():
        timings.ran(
            Source("default", "q", handler),
            node.now_ms,
            len(lengths_ms),
            sorted(lengths_ms),
            sum(lengths_ms),
            failed=False,
        )
    return timings


def record(node: Node, runs_ms: dict[str, list[int]], then_ms: int = 0) -> None:
    for command in commands(node, measured(node, runs_ms)):
        node.want(Done, command)
    node.advance(then_ms)


def surveyed(node: Node, length_ms: int = 0) -> dict[str, Any]:
    survey = Survey("", length_ms, node.now_ms)
    while survey.advance(node.machine.view(), most=40):
        pass
    return {layout.names_in(key)[1]: one for key, one in zip(survey.keys, survey.summaries(), strict=True)}


def slower(node: Node) -> dict[str, float]:
    return {name: factor for name, one in surveyed(node).items() if (factor := one["slowdown"]["factor"])}


def test_quantiles_are_within_a_tenth_after_merging(node: Node) -> None:
    rng = random.Random(1)
    runs_ms = {f"h{power}": [int(rng.lognormvariate(power, 1)) for _ in range(300)] for power in range(18)}
    for part in range(30):
        record(node, {name: all_ms[part::30] for name, all_ms in runs_ms.items()}, 17 * MINUTE_MS)
    assert layout.BINS <= layout.ATTEMPTS
    for name, one in surveyed(node, DAY_MS).items():
        current, exact = one["current"], np.quantile(runs_ms.pop(name), [0.5, 0.95], method="inverted_cdf")
        assert [current["median_ms"], current["p95_ms"]] == pytest.approx(exact, rel=0.1)
        assert current["attempts"] == 300
    assert not runs_ms


def test_the_day_before_is_kept_apart_and_a_row_stays_small(node: Node) -> None:
    node.advance(HOUR_MS - node.now_ms % HOUR_MS)
    for hour in range(72):
        record(node, {"h": [*range(100, 130)] if hour < 48 else [*range(150, 210)]}, HOUR_MS)
    one = surveyed(node)["h"]
    assert (one["before"]["attempts"], one["current"]["attempts"]) == (24 * 30, 24 * 60)
    assert (one["before"]["run_ms"], one["current"]["p95_ms"]) == (24 * sum(range(100, 130)), pytest.approx(207, 0.1))
    assert max(len(value) for _, value in node.table("handler_history")) < 50 * 5 * layout.CELL_BYTES + 20


def test_a_slowdown_is_found_within_a_minute_and_ends_with_the_recovery(node: Node) -> None:
    for step in range(20):
        record(node, {"busy": [50] * 5_000, "twice": [100 if step < 10 else 250] * 5_000}, HOUR_MS)
    record(node, {"young": [50] * 30}, 20_000)
    began_ms = layout.bucket_of(node.now_ms)
    record(node, {"busy": [2_000] * 5, "young": [2_000] * 6, "twice": [10_000] * 20}, 20_000)
    assert slower(node) == pytest.approx({"busy": 40, "young": 40, "twice": 100}, rel=0.2)
    assert {one["slowdown"]["since_ms"] for one in surveyed(node).values()} == {began_ms}
    record(node, {"busy": [2_000] * 500}, 20_000)
    record(node, {"busy": [50] * 20})
    assert "busy" not in slower(node)


@pytest.mark.suite("long")
def test_chance_and_small_samples_raise_no_alarm(node: Node) -> None:
    rng = random.Random(2)
    for step in range(30):
        runs_ms = {f"wide{n}": [int(rng.lognormvariate(6, 2)) for _ in range(1 + n % 7)] for n in range(50)}
        runs_ms |= {f"mixed{n}": [rng.choice([30, 60_000]) for _ in range(1 + n % 3)] for n in range(50)}
        runs_ms |= {"outlier": [90_000 if step == 29 else 50], "tiny": [1 if step < 20 else 9] * 50}
        record(node, runs_ms | ({"few": [50 if step < 27 else 2_000]} if step > 23 else {}), MINUTE_MS)
    assert slower(node) == {}


def test_a_duplicate_adds_nothing_and_replicas_agree(node: Node, tmp_path: Path) -> None:
    (command,) = commands(node, measured(node, {"h": [5, 7]}))
    node.want(Done, command)
    node.machine.commit()
    node.reopen()
    node.want(Done, command)
    assert surveyed(node)["h"]["current"]["attempts"] == 2
    assert replayed(node, tmp_path / "replica").table("handler_history") == node.table("handler_history")


@pytest.mark.parametrize("wrong", [{"handler": "a\0b"}, {"namespace": ""}, {"cells": b"odd"}, {"base_ms": 2**64 - 1}])
def test_malformed_cells_write_nothing(node: Node, wrong: dict[str, Any]) -> None:
    (command,) = commands(node, measured(node, {"h": [5]}))
    command.by_handler.add(**{"namespace": "default", "handler": "h"} | wrong)
    node.refused(InvalidField, command)
    assert node.table("handler_history") == []


def test_a_flood_of_names_is_bounded_and_spares_real_handlers(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "MAX_HANDLERS", 20)
    record(node, {"daily": [5] * 10}, MINUTE_MS)
    flood = {"busy": [5, 50] * 5} | {f"once{number}": [5] for number in range(500)}
    assert len(measured(node, flood).take(1_000, node.now_ms)) <= 40
    record(node, flood)
    assert len(node.table("handler_history")) == 40
    assert surveyed(node).keys() > {"daily", "busy"}


def test_idle_handlers_expire_in_bounded_steps(node: Node) -> None:
    record(node, {f"old{number}": [5] for number in range(150)}, layout.KEPT_MS)
    assert surveyed(node) == {}
    for left in (51, 1):
        record(node, {"new": [5]})
        assert len(node.table("handler_history")) == 2 * left


def test_a_rewind_drops_only_the_future(node: Node) -> None:
    record(node, {"both": [5]}, DAY_MS)
    record(node, {"both": [5], "ahead": [5]})
    node.rewind(DAY_MS)
    assert [*surveyed(node)] == ["both"]
    record(node, {"new": [5]}, DAY_MS)
    assert {name: one["before"]["attempts"] + one["current"]["attempts"] for name, one in surveyed(node).items()} == {
        "both": 1,
        "new": 1,
    }
    assert len(node.table("handler_history")) == 4
