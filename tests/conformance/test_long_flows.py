"""Cleanups, rounds and unclaimed steps against a real node. programs/flows.py describes the scripts."""

import re

import pytest

from raftsched.client import Client, RetryPolicy
from tests.cluster.harness import Cluster
from tests.conformance.call_counts import calls_so_far
from tests.conformance.flows.directed import Flow, World, held
from tests.conformance.flows.scripts import (
    CANCEL,
    Action,
    ask,
    block,
    continue_as,
    inside,
    on_cancel,
    retried,
    spawn,
    step,
    wait,
)
from tests.conformance.programs.flows import HANDLER
from tests.conformance.rules import rule
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.waiting import DEADLINE_S, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.suite("sdks")]

GO = wait("go")
CHARGE = step("charge")


def ignoring_errors(action: Action) -> Action:
    return block("try", action, any=True)


async def cancel(flow: Flow) -> None:
    await flow.client.cancel_execution((await flow.execution()).id)


async def has_journal(flow: Flow, *entries: str) -> None:
    async def matches() -> bool:
        return await flow.journal() == [*entries]

    await eventually(matches, f"the journal {entries}", every_s=0.05)


async def cleanups_of(flow: Flow) -> int:
    """Waits until the cleanups of a cancelled flow have started, and returns their number."""

    async def started() -> list[int]:
        entries = flow.client.journal((await flow.execution()).id)
        return [entry.children.total async for entry in entries if entry.name == "raftsched.cleanup"]

    return (await eventually(started, "the cleanups", every_s=0.05))[0]


@rule("J21")
async def test_a_cancel_starts_the_cleanups_that_are_still_named(world: World, interpreter: list[str]) -> None:
    refund, replaced, withdrawn = (world.define(ask("undo")) for _ in range(3))
    async with world.worker(interpreter):
        flow = await world.start(
            on_cancel("refund", replaced.name),
            on_cancel("release", withdrawn.name),
            step("charge"),
            GO,
            on_cancel("refund", refund.name),
            on_cancel("release", None),
            wait("shipped"),
            wait("delivered"),
        )
        await flow.wake("go")
        await flow.wake("shipped")
        await flow.waits_for("delivered")
        named = ["refund DONE", "release DONE"]
        assert await flow.journal() == [*named, "charge DONE", "WAIT DONE", *named, "WAIT DONE", "WAIT PENDING"]
        await cancel(flow)
        await refund.has_asked("undo")
        assert (await refund.notes(), await cleanups_of(flow)) == (["undo"], 1)
        assert (flow.asked, replaced.asked, withdrawn.asked) == (["charge"], [], [])


@rule("J21", "J5", "J23")
async def test_cleanups_follow_the_step_in_progress(world: World, interpreter: list[str]) -> None:
    before, after = world.define(ask("undo")), world.define(ask("undo"))
    async with world.worker(interpreter):
        script = on_cancel("before", before.name), CHARGE, on_cancel("after", after.name), step("ship")
        flow = await world.start(*script, **held("charge"))
        await flow.has_asked("charge")
        await cancel(flow)
        # Meanwhile the worker learns of the cancel, and would get a cleanup that had started.
        assert await (await world.start(step("other"))).notes() == ["other"]
        assert (before.asked, await flow.journal()) == ([], ["before DONE", "charge PENDING"])
        await flow.answer_together(charge="charged")
        await before.has_asked("undo")
        await after.has_asked("undo")
        assert await flow.journal() == ["before DONE", "charge DONE", "after DONE", "raftsched.cleanup DONE"]
        assert flow.asked == ["charge"]


async def outlast_a_started_report(world: World) -> None:
    """Returns when the worker has reported its running handlers as started, and has got the node's orders."""
    other = await world.start(ask("slow"), step("last"), **held("slow"))

    async def is_running() -> bool:
        execution = await other.execution()
        return execution is not None and execution.state == "RUNNING"

    await eventually(is_running, "a Started report", every_s=0.05)
    await other.answer_together(slow="slow")
    await other.notes()


@rule("J21", "J5")
@pytest.mark.parametrize("how", ["cancel", "replace"])
@pytest.mark.parametrize("shape", ["heeding step", "watching handler", "pausing sibling", "earlier round"])
async def test_a_stop_cuts_off_no_step_before_its_cleanup(
    world: World, interpreter: list[str], shape: str, how: str
) -> None:
    refund, heeding = world.define(ask("undo")), CHARGE | {"heeds": True}
    named = on_cancel("refund", refund.name)
    script = {
        "heeding step": [named, heeding],
        "watching handler": [named, block("watch", CHARGE)],
        "pausing sibling": [named, block("race", heeding, retried("reserve", 1_000, ms=100))],
        "earlier round": [heeding],
    }[shape]
    flow = world.define(*script, step("ship"), reserve=["down"] * 1_000, **held("charge"))
    first = world.define(named, continue_as(flow.name)) if shape == "earlier round" else flow
    options = {"queue": world.queue, "key": world.queue, "retry": RetryPolicy(max_attempts=1)}
    async with world.worker(interpreter):
        await world.client.create(HANDLER, payload=first.name, **options)
        await flow.has_asked("charge")
        execution = await flow.execution()
        if how == "cancel":
            await cancel(flow)
        else:
            await world.client.create(HANDLER, payload=world.define().name, if_running="replace", **options)
        await outlast_a_started_report(world)
        assert refund.asked == []
        await flow.answer_together(charge="charged")
        await refund.has_asked("undo")
        outcomes = {entry.name: entry.outcome async for entry in world.client.journal(execution.id)}
        assert (outcomes["charge"], "ship" in flow.asked) == ("DONE", False)


@rule("J21")
async def test_a_step_learns_of_a_cancel_and_still_precedes_the_cleanup(world: World, interpreter: list[str]) -> None:
    refund = world.define(ask("undo"))
    charge = CHARGE | {"body": [ask("begun"), block("notice")]}
    async with world.worker(interpreter):
        flow = await world.start(on_cancel("refund", refund.name), charge, step("ship"), **held("charge"))
        await flow.has_asked("begun")
        execution = await flow.execution()
        await outlast_a_started_report(world)
        assert flow.asked == ["begun"]
        await cancel(flow)
        await flow.has_asked("charge")
        await outlast_a_started_report(world)
        assert refund.asked == []
        await flow.answer_together(charge="charged")
        await refund.has_asked("undo")
        outcomes = {entry.name: entry.outcome async for entry in world.client.journal(execution.id)}
        assert (outcomes["charge"], "ship" in flow.asked) == ("DONE", False)


@rule("J21", "W48")
@pytest.mark.parametrize("how", ["cancel", "replace"])
async def test_a_stop_while_the_worker_is_disconnected_cuts_off_no_step(
    world: World, node: str, interpreter: list[str], how: str
) -> None:
    async with FaultyProxy(node) as proxy, (world := World(world.client, proxy.address)).worker(interpreter):
        refund = world.define(ask("undo"))
        flow = world.define(on_cancel("refund", refund.name), CHARGE | {"heeds": True}, step("ship"), **held("charge"))
        options = {"queue": world.queue, "key": world.queue, "retry": RetryPolicy(max_attempts=1)}
        await world.client.create(HANDLER, payload=flow.name, **options)
        await flow.has_asked("charge")
        execution = await flow.execution()
        proxy.may_connect.clear()
        proxy.cut()
        if how == "cancel":
            await cancel(flow)
        else:
            await world.client.create(HANDLER, payload=world.define().name, if_running="replace", **options)
        proxy.may_connect.set()
        await outlast_a_started_report(world)
        assert refund.asked == []
        await flow.answer_together(charge="charged")
        await refund.has_asked("undo")
        outcomes = {entry.name: entry.outcome async for entry in world.client.journal(execution.id)}
        assert (outcomes["charge"], "ship" in flow.asked) == ("DONE", False)


@rule("J21")
async def test_a_cancel_cuts_off_the_step_of_a_flow_without_a_cleanup(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(CHARGE | {"heeds": True}, **held("charge"), retry=RetryPolicy(max_attempts=1))
        await flow.has_asked("charge")
        await cancel(flow)

        async def has_ended() -> bool:
            return (await flow.execution()).state == "CANCELLED"

        await eventually(has_ended, "the handler's end", every_s=0.05)


@rule("J21", "J6")
async def test_a_cleanup_is_a_call_of_the_journal(world: World, interpreter: list[str]) -> None:
    named = on_cancel("refund", world.define().name)
    async with world.worker(interpreter):
        flow = await world.start(block("try", step("card")), named, ask("run"), card=["declined"], run=["down"])
        assert (await flow.notes(), flow.asked) == (["declined", "run"], ["card", "run", "run"])
        assert await flow.journal() == ["card FAILED handled", "refund DONE"]

        flow = await world.start(named, GO)
        await flow.wake("go", [GO, step("ship")])
        assert re.search("without reaching .*the cleanup", (await flow.dead_letter()).error)
        assert flow.asked == []

        flow = await world.start(inside("charge", named))
        assert ((await flow.dead_letter()).attempt, flow.asked) == (1, [])
        assert "refund DONE" not in await flow.journal()


@rule("J21")
async def test_no_step_follows_a_refused_cleanup(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        delayed = on_cancel("refund", world.define().name, delay_ms=1_000)
        flow = await world.start(ignoring_errors(delayed), step("charge"))
        execution = await flow.dead_letter()
        assert "does not apply to a cleanup" in execution.error
        assert (execution.attempt, flow.asked, await flow.journal()) == (1, [], [])


@rule("J22", "J16")
async def test_each_round_has_its_own_payload_journal_and_step_keys(world: World, interpreter: list[str]) -> None:
    refund, poll = world.define(ask("undo")), [step("fetch"), step("store"), ask("run")]
    third = world.define(*poll, GO)
    second = world.define(*poll, GO, ignoring_errors(continue_as(third.name)), step("never"))
    async with world.worker(interpreter):
        first = await world.start(on_cancel("refund", refund.name), *poll, continue_as(second.name))
        await second.has_asked("run")
        await second.wake("go")
        await third.has_asked("run")
        execution = await first.waits_for("go")
        assert await first.journal() == ["fetch DONE", "store DONE", "WAIT PENDING"]
        rounds = first, second, third
        assert [one.asked for one in rounds] == [["fetch", "store", *["run"] * runs] for runs in (1, 2, 1)]
        assert len({key for one in rounds for key in one.keys["fetch"] + one.keys["store"]}) == 6
        run_key = first.keys["run"][0]
        assert [one.keys["run"] for one in rounds[1:]] == [[f"{run_key}-{1:016x}"] * 2, [f"{run_key}-{2:016x}"]]
        assert (execution.attempt, third.job_id) == (1, first.job_id)
        await cancel(first)
        await refund.has_asked("undo")


@rule("J22")
async def test_a_dedup_block_runs_once_in_each_round(world: World, interpreter: list[str]) -> None:
    once = {"do": "dedup", "id": "once"}
    third = world.define(once, step("last"))
    second = world.define(once, GO, continue_as(third.name))
    async with world.worker(interpreter):
        first = await world.start(once, continue_as(second.name))
        await second.has_asked("once")
        await second.wake("go")
        await third.has_asked("last")
        assert [one.asked for one in (first, second, third)] == [["once"], ["once"], ["once", "last"]]


@rule("J22")
async def test_a_flow_continues_only_without_unfinished_children(world: World, interpreter: list[str]) -> None:
    children, following = spawn("children", world.define(GO).name), world.define(step("next"))
    async with world.worker(interpreter):
        flow = await world.start(children, ignoring_errors(continue_as(following.name)), step("never"))
        execution = await flow.dead_letter()
        assert "while a child is unfinished" in execution.error
        assert (execution.attempt, flow.asked, following.asked) == (1, [], [])

        flow = await world.start(children, CANCEL, continue_as(following.name))
        assert await flow.notes() == ["next"]


@rule("J22", "J6")
async def test_a_flow_continues_only_where_it_could_return(world: World, interpreter: list[str]) -> None:
    following = world.define(step("next"))
    async with world.worker(interpreter):
        flow = await world.start(step("charge"), GO)
        await flow.wake("go", [continue_as(following.name)])
        assert re.search("without reaching .*the step", (await flow.dead_letter()).error)

        flow = await world.start(continue_as(following.name, handler="another"))
        assert "a flow continues with its own task" in (await flow.dead_letter()).error

        flow = await world.start(inside("charge", continue_as(following.name)))
        assert ((await flow.dead_letter()).attempt, following.asked) == (1, [])


@rule("J23", "J21", "J1")
async def test_only_a_step_that_follows_at_once_needs_no_claim(interpreter: list[str], own_node: Cluster) -> None:
    client = Client([own_node.addresses[1]], timeout_s=DEADLINE_S)
    world, names = World(client, own_node.addresses[1]), [f"link{number}" for number in range(300)]
    async with client, world.worker(interpreter):
        flow = await world.start(on_cancel("refund", world.define().name), *map(step, names), GO)
        await flow.wake("go")
        assert (await flow.notes(), flow.asked) == ([*names, "go"], names)
        assert await flow.journal() == [f"{name} DONE" for name in ("refund", *names, "WAIT")]
        calls = calls_so_far(own_node)
        assert (calls["SetCleanup"], calls["Complete"]) == (1, len(names))
        # On a busy machine some steps begin too late, above all until a JIT compiler has warmed up.
        assert 1 <= calls["Claim"] < len(names) / 2

        flow = await world.start(step("before"), ask("pause"), step("after"), **held("pause"))
        await flow.has_asked("pause")
        assert await flow.journal() == ["before DONE"]
        await flow.answer_together(pause="")
        assert await flow.notes() == ["before", "after"]
        assert (calls_so_far(own_node) - calls)["Claim"] == 2


@rule("J23", "J16")
async def test_an_unclaimed_step_has_the_key_of_its_claim(world: World, interpreter: list[str]) -> None:
    # The first try of each follows a success, and the second is claimed.
    names = [f"étape{number}" for number in range(5)]
    script = step("first"), *(retried(name, 2) for name in names), step("killed")
    async with world.worker(interpreter):
        flow = await world.start(*script, **{name: ["down"] for name in names}, **held("killed"))
        await flow.has_asked("killed")
    async with world.worker(interpreter):
        assert await flow.notes() == ["first", *names, "killed"]
    keys = [flow.keys[name] for name in (*names, "killed")]
    assert [(len(own), len(set(own))) for own in keys] == [(2, 1)] * len(keys)
    assert len({own[0] for own in keys}) == len(keys)


@rule("J23")
async def test_the_journal_shows_an_unclaimed_step_that_is_long_or_snoozes(
    world: World, interpreter: list[str]
) -> None:
    quick = step("a"), step("b")
    async with world.worker(interpreter):
        flow = await world.start(*quick, step("long"), step("c"), **held("long"))
        await flow.has_asked("long")
        await has_journal(flow, "a DONE", "b DONE", "long PENDING")
        await flow.answer_together(long="long")
        assert await flow.notes() == ["a", "b", "long", "c"]
        assert await flow.journal() == ["a DONE", "b DONE", "long DONE", "c DONE"]

        flow = await world.start(ask("run"), *quick, step("c"), c=["snooze"], run=["", "broken"])
        await flow.dead_letter()
        assert await flow.journal() == ["a DONE", "b DONE", "c PENDING"]


@rule("J23", "J5")
async def test_no_step_begins_after_a_cancel(world: World, interpreter: list[str]) -> None:
    refund = world.define(ask("undo"))
    async with world.worker(interpreter):
        for script in ((CHARGE, step("ship")), (step("order"), ask("charge"), step("ship"))):
            refund.asked.clear()
            flow = await world.start(on_cancel("refund", refund.name), *script, **held("charge"))
            await flow.has_asked("charge")
            await cancel(flow)
            await flow.answer_together(charge="charged")
            # The cleanup shows that the handler has ended.
            await refund.has_asked("undo")
            assert flow.asked[-1] == "charge"


@rule("J23", "J8")
async def test_no_patch_applies_where_a_killed_run_may_have_begun_a_step(world: World, interpreter: list[str]) -> None:
    patched = block("patch", step("new"), otherwise=[step("old")], name="provider")
    async with world.worker(interpreter):
        # To the cluster, a handler at this question looks like one in an unclaimed step.
        killed = await world.start(step("first"), ask("next"), **held("next"))
        failed = await world.start(step("first"), ask("next"), next=["broken"])
        await killed.has_asked("next")
        await failed.dead_letter()
    killed.script = failed.script = step("first"), patched
    async with world.worker(interpreter):
        await failed.replay()
        assert (await killed.notes(), await failed.notes()) == (["first", "old"], ["first", "new"])
