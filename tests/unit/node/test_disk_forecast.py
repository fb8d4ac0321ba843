"""A node's disk forecast, from its store to the words of the health report."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.api.health.storage import assess_storage
from raftsched.dispatch.cluster_view import ClusterView, PeerView
from raftsched.internal.v1.report_pb2 import BudgetStatus
from raftsched.model.limits import HOUR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.node.disk_forecast import FILE_NAME, DiskForecaster
from raftsched.node.disk_watch import DiskReading
from tests.unit.state.support.key_writes import command, write
from tests.unit.state.support.machines import Node

MIB = 1 << 20
DISK = DiskReading(free=6 * MIB, usable=12 * MIB, reserve=MIB, total=20 * MIB, reusable=6 * MIB)
VIEW = ClusterView(1, 1, True, 1, 1, 1, 1, "", 0, (), 1, "", "")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """A state that has grown by a little over 1 MiB in each of three hours."""
    node = Node(tmp_path)
    for _ in range(3):
        assert problems(node) == []
        node.create(8, payloads=[bytes(MIB // 8)] * 8)
        node.advance(HOUR_MS)
    yield node
    node.machine.close()


def problems(node: Node, **budget: int) -> list[str]:
    """Each call has a new forecaster, as after a restart."""
    node.machine.commit()
    status = BudgetStatus(**budget)
    forecaster = DiskForecaster(node.store, RetentionSettings(), node.machine.job_metrics.key_lifetimes)
    disk = forecaster.poll(DISK, status, now_ms=node.now_ms, now_s=0)
    known = replace(VIEW, peers=(PeerView(1, "", True, 0, disk=disk),), budget=status)
    _, found = assess_storage(known, node.machine.view(), node.now_ms)
    return [f"{one.summary} {one.next_step}" for one in found]


def test_the_forecast_survives_restarts_and_counts_free_pages(node: Node) -> None:
    (text,) = problems(node)
    assert 'will be full in about 10h. A retention of `max_age = "11h"` would fit.' in text


def test_only_a_budget_that_fits_and_is_met_ends_the_growth(node: Node) -> None:
    assert problems(node, budget_bytes=10 * MIB) == []
    assert len(problems(node, budget_bytes=15 * MIB)) == 1
    unmet, filling = problems(node, budget_bytes=MIB, is_unmet=True, is_exhausted=True)
    assert "MiB are jobs that are waiting" in unmet
    assert "A shorter `max_age` would not help" in filling


@pytest.mark.parametrize("set_name", ["", "s"])
@pytest.mark.parametrize("keep_hours", [4, None])
def test_values_and_sets_count_for_as_long_as_they_are_kept(tmp_path: Path, set_name: str, keep_hours: int) -> None:
    node = Node(tmp_path)
    keep = {"keep": {"seconds": keep_hours * 3_600}} if keep_hours else {"keep_forever": True}
    with closing(node.machine):
        for hour in range(3):
            assert problems(node) == []
            node.do(command(write("JOIN" if set_name else "PUT", str(hour), set_name, value=bytes(MIB), **keep)))
            node.advance(HOUR_MS)
        assert ["will be full in about 10h" in text for text in problems(node)] == ([] if keep_hours else [True])
        assert "MiB are dedup keys" in problems(node, budget_bytes=MIB, is_unmet=True, is_exhausted=True)[0]


def test_damaged_samples_are_discarded(node: Node) -> None:
    file = node.store.path / FILE_NAME
    file.write_bytes(file.read_bytes()[:-1])
    assert problems(node) == []
