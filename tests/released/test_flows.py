"""Flows of earlier releases continue after an upgrade, and workers of two releases can take turns with one."""

import asyncio
import re

import pytest

from raftsched.client import Client, RetryPolicy
from raftsched.model import levels
from tests.conformance.builds import PROGRAMS
from tests.conformance.flows.directed import World, held
from tests.conformance.flows.scripts import RESULTS, ask, block, drain, inside, retried, sleep, spawn, step, wait
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import EIGHTH, FOURTH, PREVIOUS
from tests.waiting import DEADLINE_S, eventually

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True),
]

TIMEOUT = block("try", wait("late", ms=1), otherwise=[step("remind")])


def interpreter(python: str) -> list[str]:
    """Returns the command that interprets scripts. Release 0.4.0 spells `astep` as `step_async`, and so on."""
    if python in (NEW, PREVIOUS.python, EIGHTH.python):
        return [python, str(PROGRAMS / "flows.py")]
    source = (PROGRAMS / "flows.py").read_text().replace(".await_(", ".await(")
    return [python, "-c", re.sub(r"\.a(step|spawn|results|cancel|patched|wait|wait_any)\(", r".\1_async(", source)]


def lenient_interpreter() -> list[str]:
    source = (PROGRAMS / "flows.py").read_text().replace("handler(HANDLER)", "handler(HANDLER, strict=False)")
    return [EIGHTH.python, "-c", source]


@pytest.mark.parametrize("release", [FOURTH], ids=str)
async def test_parents_that_wait_during_the_upgrade_continue(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    cluster.wait_level(4)
    async with Client([node := cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        world = World(client, node)
        quick, slow = world.define(step("quick")), world.define(step("slow"), wait("go"))
        failing = world.define(step("child"), child=["refused"])
        stages = [spawn("first", quick.name), wait(), RESULTS, spawn("second", slow.name), wait(), RESULTS]
        async with world.worker(interpreter(old)) as worker:
            parent = await world.start(step("a"), TIMEOUT, *stages, step("b"))
            timed = await world.start(step("a"), wait("go", ms=3_600_000), step("b"))
            dead = await world.start(step("a"), spawn("", failing.name), wait(), RESULTS)
            await eventually(lambda: slow.asked, "the last child has begun")
            await asyncio.gather(slow.waits_for("go"), parent.waits_for(""), timed.waits_for("go"), dead.dead_letter())
            await drain(worker)
        await asyncio.to_thread(cluster.replace, 1, NEW)
        await asyncio.to_thread(cluster.wait_level, levels.HIGHEST)

        # This flow has passed the patch, although its journal cannot show it.
        timed.script = [block("patch", step("wrong"), name="change"), *timed.script]
        await parent.signal("late")
        await asyncio.gather(slow.signal("go"), timed.signal("go"), dead.replay())
        async with world.worker(interpreter(NEW)):
            assert await parent.notes() == ["a", "timeout", "remind", "quick", "slow", "go", "b"]
            assert (parent.asked, quick.asked, slow.asked) == (["a", "remind", "b"], ["quick"], ["slow"])
            assert (await dead.notes(), dead.asked) == (["a", "child"], ["a"])
            assert (await timed.notes(), timed.asked) == (["a", "go", "b"], ["a", "b"])
        assert (await parent.journal())[:4] == ["a DONE", "WAIT TIMED_OUT handled", "remind DONE", "first DONE"]
        assert [(await flow.execution()).journal.warning for flow in (parent, timed, dead)] == [""] * 3


@pytest.mark.parametrize("release", [EIGHTH], ids=str)
async def test_a_flow_that_was_not_strict_continues_or_fails_before_any_effect(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    cluster.wait_level(EIGHTH.level)
    async with Client([node := cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        world = World(client, node)
        child, undone = world.define(step("child")), block("try", step("charge"), otherwise=[step("undo")])
        stages = [step("a"), TIMEOUT, undone, spawn("", child.name), wait(), RESULTS, wait("go"), step("b")]
        async with world.worker(lenient_interpreter()) as worker:
            flow = await world.start(*stages, charge=["declined"])
            changed = await world.start(step("a"), wait("go"), step("b"))
            nested = await world.start(inside("a", step("inner")), wait("go"), step("b"), inside("c", step("more")))
            await asyncio.gather(*(one.waits_for("go") for one in (flow, changed, nested)))
            await drain(worker)
        await asyncio.to_thread(cluster.replace, 1, NEW)
        await asyncio.to_thread(cluster.wait_level, levels.HIGHEST)

        await asyncio.gather(flow.wake("go"), changed.wake("go", [step("other"), wait("go"), step("b")]))
        await nested.wake("go")
        async with world.worker(interpreter(NEW)):
            assert await flow.notes() == ["a", "timeout", "remind", "declined", "undo", "child", "go", "b"]
            assert (flow.asked, child.asked) == (["a", "remind", "charge", "undo", "b"], ["child"])
            assert ((await changed.dead_letter()).error_class, changed.asked) == ("raftsched.JournalMismatch", ["a"])
            assert "inside another step" in (await nested.dead_letter()).error
            assert nested.asked == ["inner", "a", "b"]


async def test_an_execution_alternates_between_the_workers_of_two_releases(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(NEW)
    cluster.wait_level(levels.HIGHEST)
    turns = {"first": old, "second": NEW, "third": old, "fourth": NEW}
    async with Client([node := cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        world = World(client, node)
        child = world.define(step("child"))
        stages = [one for name in turns for one in (step(name), spawn(name, child.name), wait(), RESULTS, wait(name))]
        flow = await world.start(TIMEOUT, *stages, second=["down"], third=["down"])
        for name, python in turns.items():
            async with world.worker(interpreter(python)) as worker:
                await flow.waits_for(name)
                await flow.signal("late")
                if name == "fourth":
                    await flow.signal(name)
                    notes = await flow.notes()
                await drain(worker)
            await flow.signal(name)
        assert notes == ["timeout", "remind", *(note for name in turns for note in (name, "child", name))]
        # Only the two steps that have raised run again.
        assert flow.asked == ["remind", "first", "second", "second", "third", "third", "fourth"]
        assert (len(child.asked), (await flow.execution()).journal.warning) == (len(turns), "")


async def test_no_rollout_changes_a_steps_key_between_its_tries(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(NEW)
    cluster.wait_level(levels.HIGHEST)
    async with Client([node := cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        world = World(client, node)
        script = ask("run"), retried("card", 3), retried("ship", 3)
        flow = await world.start(*script, card=["drain down"], ship=["drain down"])
        for python, name in ((old, "card"), (NEW, "ship")):
            async with world.worker(interpreter(python)) as worker:
                await flow.has_asked(name)
                await drain(worker)
        async with world.worker(interpreter(old)):
            assert await flow.notes() == ["run", "card", "ship"]
        keys = [flow.keys[name] for name in ("card", "ship")]
        assert keys == [[first] * 2 for first, _ in keys]
        assert len({*flow.keys["run"], *flow.keys["card"], *flow.keys["ship"]}) == 3


@pytest.mark.parametrize("release", [EIGHTH], ids=str)
async def test_flows_without_detailed_journals_keep_their_order_and_keys(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    cluster.wait_level(EIGHTH.level)
    async with Client([node := cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        world = World(client, node)
        ordered = block("collect", retried("a", 2), step("b"))
        async with world.worker(interpreter(PREVIOUS.python)) as worker:
            script = ask("run"), ordered, sleep(1, name="trial"), wait("go"), step("ship")
            flow = await world.start(*script, **held("a", "b"))
            await flow.has_asked("a", "b")
            await flow.end_try("b", "b")
            await flow.end_try("a", "declined")
            # An old node does not send the job's policy, so the job's attempts retry this step.
            begun = await world.start(step("card"), retry=RetryPolicy(max_attempts=2), card=["down"] * 3)
            await asyncio.gather(flow.waits_for("go"), begun.dead_letter())
            assert len(begun.asked) == 2
            await drain(worker)
        await asyncio.to_thread(cluster.replace, 1, NEW)
        await asyncio.to_thread(cluster.wait_level, levels.HIGHEST)

        # The stored sleep has no name, and so matches any.
        await flow.wake("go", [ask("run"), ordered, sleep(1, name="grace"), wait("go"), step("ship")])
        await begun.replay()
        async with world.worker(interpreter(NEW)):
            assert (await flow.notes(), await begun.notes()) == (["run", "b", "a", "go", "ship"], ["card"])
        (run_key,) = {*flow.keys["run"]}
        assert (flow.keys["a"], run_key in flow.keys["ship"]) == ([run_key] * 2, False)
        assert (len(begun.asked), len({*begun.keys["card"]})) == (4, 1)
