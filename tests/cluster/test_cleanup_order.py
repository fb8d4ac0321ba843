"""A cancelled flow's cleanup follows its step in progress, also in a coroutine or a process."""

import asyncio
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import App, Client, JobSpec, StopReason, SyncClient, current_context
from raftsched.client.worker import interrupts
from raftsched.model import limits
from tests.cluster.harness import Cluster
from tests.unit.client.scripted_cluster import serving
from tests.unit.nodes import single_node
from tests.waiting import DEADLINE_S, until

IN_ORDER = ["begun", "stopped", "charged", "refunded"]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with single_node(tmp_path_factory.mktemp("cleanups") / "cluster") as node:
        command = [sys.executable, "-m", "raftsched.cli.main", "worker", "tests.cluster.cancelled_flows:app"]
        node.start_worker_program("shop", command, {"RAFTSCHED_NODES": node.addresses[1]})
        yield node


def effects_in(place: Path) -> list[str]:
    return (place / "log").read_text().splitlines() if (place / "log").exists() else []


def stop_during_charge(node: Cluster, place: Path, handler: str, how: str = "cancel", **arguments: Any) -> list[str]:
    """Returns the flow's effects, up to its cleanup."""
    with SyncClient([node.addresses[1]]) as client:
        job = client.create(handler, payload={"place": str(place), **arguments}, key=place.name)
        until(lambda: effects_in(place), "the charge has begun")
        (other := place / "other").mkdir()
        (other / "go").touch()
        if how == "cancel":
            client.cancel(job.id)
        else:
            client.create(handler, key=place.name, if_running="replace", payload={"place": str(other), **arguments})
        until(lambda: "stopped" in effects_in(place), "the step has seen the stop")
        # A cleanup that had started would run before these jobs have.
        for _ in range(3):
            client.wait_value(client.create("refund", payload={"place": str(other)}), timeout=DEADLINE_S)
        (place / "go").touch()
        until(lambda: {"charged", "refunded"} <= {*effects_in(place)}, "the charge and the cleanup have ended")
    return effects_in(place)


@pytest.mark.parametrize("how", ["cancel", "replace"])
@pytest.mark.parametrize(
    ("handler", "named_in"),
    [
        ("async", "this run"),
        ("async", "an earlier run"),
        ("async", "an earlier round"),
        ("decorated", "this run"),
        ("process", "this run"),
        ("process", "an earlier round"),
    ],
)
def test_the_step_finishes_first(node: Cluster, tmp_path: Path, handler: str, named_in: str, how: str) -> None:
    assert stop_during_charge(node, tmp_path, handler, how, named_in=named_in) == IN_ORDER


def test_a_pausing_step_neither_delays_nor_cuts_off_another(node: Cluster, tmp_path: Path) -> None:
    assert stop_during_charge(node, tmp_path, "group") == IN_ORDER


def test_a_flow_without_a_cleanup_is_cut_off(node: Cluster, tmp_path: Path) -> None:
    with SyncClient([node.addresses[1]]) as client:
        job = client.create("async", payload={"place": str(tmp_path), "named_in": "none"})
        until(lambda: effects_in(tmp_path), "the charge has begun")
        client.cancel_execution(client.get(job.id).last_execution_id)
        until(lambda: "cut off" in effects_in(tmp_path), "the step is cut off")
        (tmp_path / "go").touch()


@pytest.mark.parametrize("is_waiting", [True, False])
def test_a_cancel_before_a_wait_or_the_next_round_is_no_failure(
    node: Cluster, tmp_path: Path, is_waiting: bool
) -> None:
    log = node.directory / "logs" / "shop.log"
    before = len(log.read_text())
    assert stop_during_charge(node, tmp_path, "loop", is_waiting=is_waiting) == IN_ORDER
    assert not re.search("handler failed.*handler=loop", log.read_text()[before:])


async def test_the_wait_for_a_step_is_bounded(node: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    assert interrupts._MAX_WAIT_S * 1000 < limits.STOP_WAIT_MAX_MS
    # Long enough for a Started report, at which the node repeats its order.
    monkeypatch.setattr(interrupts, "_MAX_WAIT_S", wait_s := 2.5)
    app, effects = App([node.addresses[1]], queues=["bounded"]), asyncio.Queue[tuple[object, float]]()

    async def hang() -> None:
        effects.put_nowait(("begun", time.monotonic()))
        try:
            await asyncio.Event().wait()
        finally:
            effects.put_nowait((current_context().stop_reason, time.monotonic()))

    @app.task(name="hanging", queue="bounded")
    async def hanging() -> None:
        await current_context().aon_cancel("refund", JobSpec("nobody", queue="unserved"))
        await current_context().astep("hang", hang)

    async with serving(app), Client([node.addresses[1]]) as client, asyncio.timeout(DEADLINE_S):
        job = await client.create("hanging", queue="bounded")
        _, began_s = await effects.get()
        await client.cancel(job.id)
        reason, ended_s = await effects.get()
    assert (reason, ended_s - began_s >= wait_s) == (StopReason.CANCELLED, True)
