"""A step that follows another at once needs no claim of its own, and is otherwise like any step."""

import asyncio
import math
from typing import Any

import pytest

from raftsched.client import Context, Snooze
from raftsched.client.flows import run, unclaimed
from raftsched.testing import LocalCluster
from raftsched.v1 import dedup_pb2
from tests.unit.testing.timed_flows import THRICE, Service, finish
from tests.waiting import until


@pytest.fixture
def claims(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The names of the claimed steps. Every step counts as following at once, however busy the machine is."""
    send, names = run._send, []

    async def observed(request: Any, client: Any) -> Any:
        if isinstance(request, dedup_pb2.ClaimRequest):
            names.append(request.key.rpartition("/")[2])
        return await send(request, client)

    monkeypatch.setattr(run, "_send", observed)
    monkeypatch.setattr(unclaimed, "_AT_ONCE_S", math.inf)
    monkeypatch.setattr(unclaimed, "_LONG_S", math.inf)
    return names


def test_only_the_first_step_after_another_call_is_claimed(cluster: LocalCluster, claims: list[str]) -> None:
    def flow(ctx: Context) -> list[int]:
        results = [ctx.step(name, ord, name) for name in "abc"]
        ctx.patched("new")
        results += [ctx.step(name, ord, name) for name in "de"]
        ctx.sleep(1)
        return [*results, *(ctx.step(name, ord, name) for name in "fg")]

    ended = finish(cluster, flow)
    assert (cluster.client.get_value(ended.id), claims) == ([*b"abcdefg"], ["a", "d", "f"])
    assert [one.name for one in cluster.client.journal(ended.id) if one.type == "STEP"] == [*"abcdefg"]


def test_a_step_that_comes_later_is_claimed(
    cluster: LocalCluster, claims: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unclaimed, "_AT_ONCE_S", 0)
    finish(cluster, lambda ctx: [ctx.step(name, int) for name in "ab"])
    assert claims == ["a", "b"]


def test_concurrent_steps_are_claimed(cluster: LocalCluster, claims: list[str]) -> None:
    async def flow(ctx: Context) -> None:
        await ctx.astep("a", int)
        await asyncio.gather(ctx.astep("b", int), ctx.astep("c", int))
        await ctx.astep("d", int)
        await ctx.astep("e", int)

    assert (finish(cluster, flow).state, claims) == ("SUCCEEDED", [*"abcd"])


def test_a_step_is_claimed_before_another_begins_beside_it(cluster: LocalCluster, claims: list[str]) -> None:
    async def flow(ctx: Context) -> None:
        has_begun, may_end = asyncio.Event(), asyncio.Event()

        async def slow() -> None:
            has_begun.set()
            await may_end.wait()

        await ctx.astep("a", int)
        first = asyncio.create_task(ctx.astep("b", slow))
        await has_begun.wait()
        await ctx.astep("c", may_end.set)
        await first

    ended = finish(cluster, flow)
    assert [one.name for one in cluster.client.journal(ended.id)] == claims == [*"abc"]


@pytest.mark.parametrize("error", [OSError(), Snooze(5)])
def test_its_next_try_has_the_same_key(cluster: LocalCluster, claims: list[str], error: Exception) -> None:
    card, keys = Service(cluster, error), []

    def flow(ctx: Context) -> None:
        ctx.step("a", int)
        ctx.step("b", lambda: keys.append(ctx.idempotency_key) or card.call())

    assert (finish(cluster, flow, retry=THRICE).state, len(keys), len(set(keys))) == ("SUCCEEDED", 2, 1)
    # A snooze has no completion, so a claim records that the step has begun.
    assert claims == (["a", "b", "b"] if isinstance(error, Snooze) else ["a", "b"])


def test_the_journal_shows_a_step_that_takes_long(
    cluster: LocalCluster, claims: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unclaimed, "_LONG_S", 0)

    def flow(ctx: Context) -> None:
        def is_shown() -> bool:
            return [(one.name, one.outcome) for one in cluster.client.journal(ctx.execution_id)][1:] == [
                ("b", "PENDING")
            ]

        ctx.step("a", int)
        ctx.step("b", lambda: bool(until(is_shown, "the late claim")))

    assert (finish(cluster, flow).state, claims) == ("SUCCEEDED", ["a", "b"])


def test_no_step_follows_one_during_which_the_flow_was_cancelled(cluster: LocalCluster, claims: list[str]) -> None:
    effects: list[str] = []

    def flow(ctx: Context) -> None:
        ctx.step("a", lambda: bool(cluster.client.cancel_execution(ctx.execution_id)))
        ctx.step("b", effects.append, "b")

    assert (finish(cluster, flow).state, effects, claims[0]) == ("CANCELLED", [], "a")
