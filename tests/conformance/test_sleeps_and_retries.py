"""The rules J13 to J15 of docs/journal-protocol.md against a real node. programs/flows.py describes the scripts."""

import asyncio
from collections.abc import AsyncIterator
from datetime import timedelta

import pytest

from raftsched.client import Client, JournalEntry
from tests.conformance.flows.directed import Flow, World
from tests.conformance.flows.scripts import ask, block, drain, retried, sleep, step, wait
from tests.conformance.rules import rule
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster

HOUR_MS = 3_600_000
SLEEP = "raftsched.sleep"


@pytest.fixture
async def world(node: str) -> AsyncIterator[World]:
    async with Client([node], timeout_s=DEADLINE_S) as client:
        yield World(client, node)


async def waits_of(flow: Flow) -> list[JournalEntry]:
    return [entry async for entry in flow.client.journal((await flow.execution()).id) if entry.signals]


def lengths_ms(waits: list[JournalEntry]) -> list[int]:
    return [(entry.deadline - entry.start_time) // timedelta(milliseconds=1) for entry in waits]


@rule("J13")
async def test_a_flow_sleeps_once_for_each_call(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        script = step("a"), sleep(200), sleep(-5), sleep(-HOUR_MS, until=True), ask("oops"), step("b")
        flow = await world.start("strict", *script, oops=["snooze", "broken"])
        assert "broken" in (await flow.dead_letter()).error
        await flow.replay()
        assert (await flow.notes(), flow.asked) == (["a", "oops", "b"], ["a", "oops", "oops", "oops", "b"])
        assert await flow.journal() == ["a DONE", *["WAIT DONE"] * 3, "b DONE"]
        waits = await waits_of(flow)
        assert [(one.signals, one.repeat) for one in waits] == [((SLEEP,), repeat) for repeat in range(3)]
        assert lengths_ms(waits) == [200, 0, 0]

        flow = await world.start("plain", block("try", sleep(HOUR_MS, until=True), any=True, otherwise=[step("no")]))
        assert (await flow.waits_for(SLEEP)).state == "SNOOZED"
        assert (*lengths_ms(await waits_of(flow)), flow.asked) == (pytest.approx(HOUR_MS, abs=60_000), [])

        for action in (sleep(400 * 24 * HOUR_MS), step("outer") | {"body": [sleep(1)]}):
            flow = await world.start("strict", action)
            assert ((await flow.dead_letter()).attempt, await waits_of(flow)) == (1, [])


@rule("J14")
async def test_the_handler_sees_a_steps_error_only_after_its_last_try(world: World, interpreter: list[str]) -> None:
    pay = block("try", retried("card", 4, ms=20), any=True, otherwise=[step("invoice")])
    failed_try = ["card FAILED handled", "WAIT DONE"]
    async with world.worker(interpreter):
        for handler in ("strict", "plain"):
            flow = await world.start(handler, pay, card=["declined", "snooze", "down", "declined"])
            assert (await flow.notes(), flow.asked) == (["card"], ["card"] * 5)
            assert await flow.journal() == [*failed_try * 3, "card DONE"]
            waits = await waits_of(flow)
            assert [(one.signals, one.repeat) for one in waits] == [((f"{SLEEP}/card",), one) for one in range(3)]
            assert lengths_ms(waits) == [20, pytest.approx(0, abs=1), 80]
            assert not (await flow.execution()).journal.warning

        flow = await world.start("strict", pay, wait("go"), card=["declined"] * 4)
        await flow.wake("go")
        assert (await flow.notes(), flow.asked) == (["declined", "invoice", "go"], [*["card"] * 4, "invoice"])

        flow = await world.start("strict", pay, card=["broken"])
        assert ((await flow.notes())[1:], flow.asked) == (["invoice"], ["card", "invoice"])


@rule("J14")
async def test_the_jobs_policy_adds_no_tries_and_a_replay_adds_one(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        for handler in ("strict", "plain"):
            flow = await world.start(handler, retried("card", 2), card=["declined"] * 3)
            assert ("declined" in (await flow.dead_letter()).error, len(flow.asked)) == (True, 2)
            await flow.replay()
            await flow.dead_letter()
            assert await flow.journal() == ["card FAILED handled", "WAIT DONE", "card FAILED"]
            assert len(flow.asked) == 3
            await flow.replay()
            assert await flow.notes() == ["card"]


@rule("J14")
async def test_a_compensation_is_retried_after_a_last_try(world: World, interpreter: list[str]) -> None:
    dropped = block("try", step("refund"), any=True, otherwise=[])
    async with world.worker(interpreter):
        for handler, refund in (("strict", step("refund")), ("strict", dropped), ("plain", step("refund"))):
            undone = block("undo", retried("card", 1), otherwise=[refund])
            flow = await world.start(handler, undone, card=["declined"], refund=["down"])
            assert "declined" in (await flow.dead_letter()).error
            assert flow.asked == ["card", "refund", "refund"]


@rule("J14")
async def test_the_journal_decides_about_earlier_tries(world: World, interpreter: list[str]) -> None:
    def pay(card: dict[str, object]) -> list[dict[str, object]]:
        return [block("try", card, otherwise=[step("invoice")]), wait("go")]

    async with world.worker(interpreter):
        for before, after, notes in (
            (retried("card", 3), step("card"), ["card", "go"]),
            (step("card"), retried("card", 3), ["declined", "invoice", "go"]),
        ):
            flow = await world.start("strict", *pay(before), card=["declined"])
            await flow.wake("go", pay(after))
            assert (await flow.notes(), len(flow.asked)) == (notes, 2)


@rule("J14")
async def test_a_concurrent_or_nested_step_pauses_in_place(world: World, interpreter: list[str]) -> None:
    async def beside_another(ms: int, answers: list[str]) -> Flow:
        """The other step is in progress when the first try fails."""
        first, other = asyncio.Future(), asyncio.Future()
        both = block("parallel", retried("card", 3, ms), step("other"))
        flow = await world.start("strict", both, card=[first, *answers[1:]], other=[other])
        await eventually(lambda: len(flow.asked) == 2, "both steps", every_s=0.02)
        first.set_result(answers[0])
        other.set_result("other")
        return flow

    async with world.worker(interpreter) as worker:
        flow = await beside_another(10, ["declined", "snooze", "down"])
        assert (await flow.notes(), flow.asked.count("card")) == (["card", "other"], 4)
        assert sorted(await flow.journal()) == ["card DONE", "other DONE"]

        flow = await beside_another(10, ["declined"] * 4)
        assert ((await flow.dead_letter()).attempt, flow.asked.count("card")) == (1, 3)
        assert sorted(await flow.journal()) == ["card FAILED", "other DONE"]

        flow = await world.start("plain", step("outer") | {"body": [retried("card", 2, 10)]}, card=["declined"])
        assert (await flow.notes(), flow.asked) == (["outer"], ["card", "card", "outer"])
        assert await flow.journal() == ["outer DONE", "card DONE"]

        async def other_is_done() -> bool:
            return "other DONE" in await flow.journal()

        flow = await beside_another(HOUR_MS, ["declined"])
        await eventually(other_is_done, "the other step", every_s=0.05)
        await drain(worker)
    (attempt,) = (await flow.execution()).attempts
    assert (attempt.outcome, attempt.error_class) == ("SNOOZED", "raftsched.Shutdown")
    assert sorted(await flow.journal()) == ["card PENDING", "other DONE"]


@rule("J14")
async def test_the_handlers_end_ends_a_pause_in_place(world: World, interpreter: list[str]) -> None:
    async def ship_beside_pay(handler: str) -> Flow:
        ship, pay = asyncio.Future(), asyncio.Future()
        flow = await world.start(
            handler, block("race", retried("ship", 3, HOUR_MS), step("pay")), ship=[ship], pay=[pay]
        )
        await eventually(lambda: len(flow.asked) == 2, "both steps", every_s=0.02)
        ship.set_result("declined")
        pay.set_result("broken")
        return flow

    async with world.worker(interpreter):
        for handler in ("strict", "plain"):
            flow = await ship_beside_pay(handler)
            assert ("broken" in (await flow.dead_letter()).error, flow.asked.count("ship")) == (True, 1)
            assert sorted(await flow.journal()) == ["pay FAILED", "ship PENDING"]
            await flow.replay()
            assert (await flow.notes(), flow.asked.count("ship")) == ([], 2)


@rule("J15")
async def test_a_strict_handlers_final_error_is_not_retried(world: World, interpreter: list[str]) -> None:
    undone = block("undo", step("card"), otherwise=[step("refund")])
    async with world.worker(interpreter):
        flow = await world.start("strict", ask("run"), undone, card=["declined"], refund=["down"])
        letter = await flow.dead_letter()
        assert flow.asked == ["run", "card", "refund", "run", "refund"], "only the compensation's error is retried"
        assert all(words in letter.error for words in ("declined", "is final", "retry policy")), letter.error
        card, _ = [entry async for entry in world.client.journal(letter.id)]
        assert letter.error_class == card.error_class

        hidden = block("undo", step("card"), otherwise=[block("try", step("refund"), any=True, otherwise=[])])
        flow = await world.start("strict", hidden, card=["declined"], refund=["down"])
        await flow.dead_letter()
        assert flow.asked == ["card", "refund", "refund"], "a compensation is retried although its error was dropped"

        flow = await world.start("plain", undone, card=["down"])
        assert (await flow.notes(), flow.asked[:3]) == (["card"], ["card", "refund", "card"])
