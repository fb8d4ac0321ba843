"""Sleeps and the tries of steps, against a real node. programs/flows.py describes the scripts."""

import asyncio
from datetime import timedelta
from functools import partial

import pytest

from raftsched.client import JournalEntry, LimitScope, RetryPolicy
from tests.conformance.flows.directed import Flow, World, held
from tests.conformance.flows.scripts import Action, ask, block, drain, inside, retried, sleep, step, wait
from tests.conformance.rules import rule
from tests.waiting import eventually

pytestmark = pytest.mark.cluster

HOUR_MS = 3_600_000
SLEEP = "raftsched.sleep"


async def waits_of(flow: Flow) -> list[JournalEntry]:
    return [entry async for entry in flow.client.journal((await flow.execution()).id) if entry.signals]


async def outcomes_of(flow: Flow) -> list[str]:
    return sorted(one.removesuffix(" handled") for one in await flow.journal())


def lengths_ms(waits: list[JournalEntry]) -> list[int]:
    return [(entry.deadline - entry.start_time) // timedelta(milliseconds=1) for entry in waits]


@rule("J13")
async def test_a_flow_sleeps_once_for_each_call(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        script = step("a"), sleep(200), sleep(-5), sleep(-HOUR_MS, until=True), ask("oops"), step("b")
        flow = await world.start(*script, oops=["snooze", "broken"])
        assert "broken" in (await flow.dead_letter()).error
        await flow.replay()
        assert (await flow.notes(), flow.asked) == (["a", "oops", "b"], ["a", "oops", "oops", "oops", "b"])
        assert await flow.journal() == ["a DONE", *["WAIT DONE"] * 3, "b DONE"]
        waits = await waits_of(flow)
        assert [(one.signals, one.repeat) for one in waits] == [((SLEEP,), repeat) for repeat in range(3)]
        assert lengths_ms(waits) == [200, 0, 0]

        flow = await world.start(block("try", sleep(HOUR_MS, until=True), any=True, otherwise=[step("no")]))
        assert (await flow.waits_for(SLEEP)).state == "SNOOZED"
        assert (*lengths_ms(await waits_of(flow)), flow.asked) == (pytest.approx(HOUR_MS, abs=60_000), [])

        for action in (sleep(400 * 24 * HOUR_MS), inside("outer", sleep(1))):
            flow = await world.start(action)
            assert ((await flow.dead_letter()).attempt, await waits_of(flow)) == (1, [])


@rule("J13")
async def test_a_sleep_takes_no_other_sleeps_entry(world: World, interpreter: list[str]) -> None:
    async def matches(before: list[Action], after: list[Action]) -> bool:
        flow = await world.start(*before, ask("oops"), oops=["broken"])
        await flow.dead_letter()
        flow.script = [*after, step("last"), ask("oops")]
        flow.answers["oops"].append("broken")
        await flow.replay()
        letter = await flow.dead_letter()
        assert (letter.error_class == "raftsched.JournalMismatch") == ("last" not in flow.asked), letter.error
        return "last" in flow.asked

    async with world.worker(interpreter):
        for before, after, expected in (
            ([sleep(5, name="trial")], [sleep(HOUR_MS, name="trial")], True),
            ([sleep(5, name="trial")], [sleep(5, name="grace")], False),
            ([sleep(5, name="trial", until=True)], [sleep(5, name="grace", until=True)], False),
            ([sleep(5)], [sleep(5, name="trial")], False),
            ([sleep(5, until=True)], [sleep(5)], False),
            ([sleep(5)], [sleep(5, until=True)], False),
            ([sleep(5)], [sleep(1), sleep(5)], False),
            # These durations might be computed.
            ([sleep(5)], [sleep(1), sleep(7)], True),
            ([sleep(5), sleep(5)], [sleep(1), sleep(5)], True),
            ([sleep(0)], [sleep(1), sleep(0)], True),
        ):
            assert await matches(before, after) == expected, (before, after)


@rule("J14")
async def test_the_handler_sees_a_steps_error_only_after_its_last_try(world: World, interpreter: list[str]) -> None:
    pay = block("try", retried("card", 4, ms=20), any=True, otherwise=[step("invoice")])
    async with world.worker(interpreter):
        flow = await world.start(pay, card=["declined", "snooze", "down", "declined"])
        assert (await flow.notes(), flow.asked) == (["card"], ["card"] * 5)
        assert await flow.journal() == [*["card FAILED handled", "WAIT DONE"] * 3, "card DONE"]
        waits = await waits_of(flow)
        assert [(one.signals, one.repeat) for one in waits] == [((f"{SLEEP}/card",), one) for one in range(3)]
        assert lengths_ms(waits) == [20, pytest.approx(0, abs=1), 80]

        flow = await world.start(pay, wait("go"), card=["declined"] * 4)
        await flow.wake("go")
        assert (await flow.notes(), flow.asked) == (["declined", "invoice", "go"], [*["card"] * 4, "invoice"])

        flow = await world.start(pay, card=["broken"])
        assert ((await flow.notes())[1:], flow.asked) == (["invoice"], ["card", "invoice"])


@rule("J14")
async def test_each_step_has_all_the_tries_of_its_jobs_policy(world: World, interpreter: list[str]) -> None:
    policy = RetryPolicy(max_attempts=3, initial_backoff=0.02)
    ship = block("try", step("ship"), any=True, otherwise=[step("refund")])
    async with world.worker(interpreter):
        flow = await world.start(step("card"), ship, retry=policy, card=["declined"] * 2, ship=["declined"] * 2)
        assert (await flow.notes(), lengths_ms(await waits_of(flow))) == (["card", "ship"], [20, 40] * 2)

        flow = await world.start(ship, retry=policy, ship=["declined"] * 3)
        assert (await flow.notes(), flow.asked) == (["declined", "refund"], [*["ship"] * 3, "refund"])


@rule("J14", "J15")
async def test_the_jobs_attempts_add_no_tries_and_a_replay_adds_one(world: World, interpreter: list[str]) -> None:
    raises_another = block("try", step("card"), otherwise=[ask("oops")])
    async with world.worker(interpreter):
        for action, attempts in ((retried("card", 2), 20), (step("card"), 2), (raises_another, 2)):
            policy = RetryPolicy(max_attempts=attempts, initial_backoff=0)
            flow = await world.start(action, retry=policy, card=["declined"] * 3, oops=["down"] * 2)
            await flow.dead_letter()
            assert flow.asked.count("card") == 2, action
            await flow.replay()
            await flow.dead_letter()
            assert await flow.journal() == ["card FAILED handled", "WAIT DONE", "card FAILED"]
            assert flow.asked.count("card") == 3, action
            await flow.replay()
            assert await flow.notes() == ["card"]


@rule("J14")
async def test_failed_tries_open_a_breaker_which_then_spares_the_last_try(world: World, interpreter: list[str]) -> None:
    await world.client.put_limit(LimitScope.QUEUE, world.queue, circuit_breaker=True)
    async with world.worker(interpreter):
        failing = [await world.start(retried("card", 2, HOUR_MS), card=["declined"]) for _ in range(25)]
        for flow in failing:
            await flow.waits_for(f"{SLEEP}/card")
        flow = await world.start(retried("card", 1), card=["declined"] * 2)
        assert (await flow.notes(), flow.asked) == (["card"], ["card"] * 3)


@rule("J14")
async def test_the_journal_decides_about_earlier_tries(world: World, interpreter: list[str]) -> None:
    def pay(card: dict[str, object]) -> list[dict[str, object]]:
        return [block("try", card, otherwise=[step("invoice")]), wait("go")]

    async with world.worker(interpreter):
        for before, after, notes in (
            (retried("card", 3), step("card"), ["card", "go"]),
            (step("card"), retried("card", 3), ["declined", "invoice", "go"]),
        ):
            flow = await world.start(*pay(before), card=["declined"])
            await flow.wake("go", pay(after))
            assert (await flow.notes(), len(flow.asked)) == (notes, 2)


@rule("J14")
async def test_a_concurrent_step_pauses_in_place_and_records_each_try(world: World, interpreter: list[str]) -> None:
    async def beside_another(ms: int, first: str, *later: str) -> Flow:
        """The other step is in progress when the first try fails."""
        both = block("parallel", retried("card", 3, ms), step("other"))
        flow = await world.start(both, card=[asyncio.Future(), *later], **held("other"))
        await flow.has_asked("card", "other")
        await flow.end_try("card", first)
        await flow.end_try("other", "other")
        return flow

    async with world.worker(interpreter) as worker:
        flow = await beside_another(10, "declined", "snooze", "down")
        assert (await flow.notes(), flow.asked.count("card")) == (["card", "other"], 4)
        assert await outcomes_of(flow) == ["card DONE", "card FAILED", "card FAILED", "other DONE"]

        flow = await beside_another(10, *["declined"] * 4)
        assert ((await flow.dead_letter()).attempt, flow.asked.count("card")) == (1, 3)
        assert await outcomes_of(flow) == [*["card FAILED"] * 3, "other DONE"]

        # A longer pause would free the slot (J20).
        pausing = await beside_another(29_000, "declined")
        counted = await beside_another(10, "declined", "drain declined", "declined")
        await eventually(lambda: counted.asked.count("card") == 2, "the second try")
        await drain(worker)
    (attempt,) = (await pausing.execution()).attempts
    assert (attempt.outcome, attempt.error_class) == ("SNOOZED", "raftsched.Shutdown")

    # The next worker knows how many tries are left, and how much of the pause.
    pausing.script = [ask("run"), *pausing.script]
    async with world.worker(interpreter) as worker:
        await pausing.has_asked("run")
        assert ("declined" in (await counted.dead_letter()).error, counted.asked.count("card")) == (True, 3)
        await drain(worker)
    assert await outcomes_of(pausing) == ["card FAILED", "other DONE"]


@rule("J20")
async def test_a_run_whose_steps_all_pause_frees_its_slot(world: World, interpreter: list[str]) -> None:
    async def is_paused_after(tries: int) -> bool:
        return flow.asked.count("card") == tries and (await flow.execution()).state == "FAILED"

    ends = [block("try", step("pay")), step("mail"), retried("card", 3, HOUR_MS)]
    async with world.worker(interpreter):
        flow = await world.start(block("collect", *ends), card=[asyncio.Future(), "declined"], **held("pay", "mail"))
        await flow.has_asked("pay", "mail", "card")
        # The success clears the failure of `card` from the execution, and no claim follows the failure of `pay`.
        for name, answer in (("card", "declined"), ("mail", "mail"), ("pay", "declined")):
            await flow.end_try(name, answer)
        for tries in (1, 2):
            await eventually(partial(is_paused_after, tries), f"the snooze after try {tries}", every_s=0.1)
            (group,) = (await world.client.failures(queue=world.queue, state="FAILED", linearizable=True)).groups
            assert (group.count, group.error_class.endswith(".Declined")) == (1, True)
            assert f'"card" has failed try {tries}' in (await world.client.explain(flow.job_id)).summary
            await world.client.retry(flow.job_id)
        assert await flow.notes() == ["mail", "declined", "card"]
        assert sorted(flow.asked) == ["card", "card", "card", "mail", "pay"]


@rule("J20")
async def test_several_pausing_steps_free_the_slot(world: World, interpreter: list[str]) -> None:
    async def is_paused() -> bool:
        return (await flow.execution()).state == "FAILED"

    both = block("parallel", retried("card", 2, HOUR_MS), retried("hotel", 2, HOUR_MS))
    async with world.worker(interpreter):
        flow = await world.start(both, **held("card", "hotel"))
        await flow.has_asked("card", "hotel")
        for name in ("card", "hotel"):
            await flow.end_try(name, "declined")
        await eventually(is_paused, "the snooze", every_s=0.1)


@rule("J5")
async def test_a_drain_repeats_no_concurrent_step_that_has_failed(world: World, interpreter: list[str]) -> None:
    both = block("parallel", block("try", step("pay")), step("mail"))
    async with world.worker(interpreter) as worker:
        flow = await world.start(both, step("ship"), mail=["drain mail"], **held("pay"))
        await flow.has_asked("pay", "mail")
        await flow.end_try("pay", "declined")
        await drain(worker)
    async with world.worker(interpreter):
        assert (await flow.notes(), flow.asked.count("pay")) == (["declined", "mail", "ship"], 1)


@rule("J5", "J10")
async def test_a_drain_repeats_no_step_that_fails_during_it(world: World, interpreter: list[str]) -> None:
    snoozing = {"card": ["drain declined"], "poll": ["snooze"]}
    async with world.worker(interpreter) as worker:
        flows = [
            await world.start(block("try", retried("card", 1), any=True), step("undo"), card=["drain down"]),
            await world.start(block("try", step("card")), step("undo"), card=["drain declined"]),
            await world.start(block("try", step("card")), ask("poll"), step("undo"), **snoozing),
        ]
        for flow in flows:
            await flow.has_asked("card")
        await drain(worker)
    async with world.worker(interpreter):
        for flow in flows:
            assert ((await flow.notes())[-1], flow.asked.count("card")) == ("undo", 1), flow.script


@rule("J10", "J14")
async def test_a_kill_after_the_last_try_adds_no_try(world: World, interpreter: list[str]) -> None:
    card = block("try", retried("card", 2), any=True)
    async with world.worker(interpreter):
        alone = await world.start(card, ask("think"), step("undo"), card=["down"] * 2, **held("think"))
        beside = await world.start(
            block("parallel", block("try", step("card")), step("hotel")), step("undo"), **held("card", "hotel")
        )
        failing = await world.start(block("undo", step("card"), otherwise=[ask("think")]), **held("card", "think"))
        await beside.has_asked("hotel")
        for flow in (beside, failing):
            await flow.end_try("card", "declined")
        for flow in (alone, failing):
            await flow.has_asked("think")
    async with world.worker(interpreter):
        assert ((await alone.notes())[-1], alone.asked.count("card")) == ("undo", 2)
        assert (await beside.notes(), beside.asked.count("card")) == (["declined", "hotel", "undo"], 1)
        # No run has made a call after this error, so a replay calls the step once more.
        assert ("declined" in (await failing.dead_letter()).error, failing.asked.count("card")) == (True, 1)
        await failing.replay()
        assert (await failing.notes(), failing.asked.count("card")) == (["card"], 2)


@rule("J14")
async def test_the_handlers_end_ends_a_pause_in_place(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(block("race", retried("ship", 3, HOUR_MS), step("pay")), **held("ship", "pay"))
        await flow.has_asked("ship", "pay")
        await flow.end_try("ship", "declined")
        await flow.end_try("pay", "broken")
        assert ("broken" in (await flow.dead_letter()).error, flow.asked.count("ship")) == (True, 1)


@rule("J14", "J15")
async def test_a_compensation_has_its_tries_and_the_error_is_then_final(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        for refund in (step("refund"), block("try", step("refund"), any=True)):
            undone = block("undo", retried("card", 1), otherwise=[refund])
            flow = await world.start(undone, card=["declined"], refund=["down"])
            letter = await flow.dead_letter()
            assert ("declined" in letter.error, flow.asked) == (True, ["card", "refund", "refund"])
            card, *_ = [entry async for entry in world.client.journal(letter.id)]
            assert letter.error_class == card.error_class


@rule("J19")
async def test_no_try_overtakes_a_compensation(world: World, interpreter: list[str]) -> None:
    async def ship_beside_pay(pause_ms: int) -> Flow:
        both = block("race", retried("ship", 3, pause_ms), step("pay"))
        undone = block("try", both, otherwise=[ask("caught"), step("refund")])
        flow = await world.start(undone, wait("go"), **held("ship", "pay"))
        await flow.has_asked("ship", "pay")
        return flow

    async with world.worker(interpreter):
        pausing = await ship_beside_pay(HOUR_MS)
        await pausing.end_try("ship", "declined")
        await pausing.end_try("pay", "declined")

        running = await ship_beside_pay(0)
        await running.end_try("pay", "declined")
        await running.has_asked("caught")
        # A whole flow takes longer than the claim of the refund would.
        await (await world.start(step("other"))).notes()
        assert "refund" not in running.asked
        await running.end_try("ship", "declined")

        for flow in (pausing, running):
            await flow.wake("go")
            assert await flow.notes() == ["declined", "caught", "refund", "go"]
            assert sorted(flow.asked) == ["caught", "caught", "pay", "refund", "ship"]


@rule("J19")
async def test_a_branch_that_goes_on_leaves_the_others_their_tries(world: World, interpreter: list[str]) -> None:
    both = block("race", retried("ship", 3, 10), block("try", step("pay"), otherwise=[step("mail")]))
    async with world.worker(interpreter):
        flow = await world.start(both, **held("ship", "pay"))
        await flow.has_asked("ship", "pay")
        await flow.end_try("pay", "declined")
        # A whole flow takes longer than the branch needs to come to its next step.
        await (await world.start(step("other"))).notes()
        await flow.end_try("ship", "declined")
        await flow.notes()
        assert flow.asked[2:] == ["ship", "mail"]


@rule("J19")
async def test_steps_keep_their_tries_while_the_handler_waits_for_all(world: World, interpreter: list[str]) -> None:
    both = block("parallel", retried("ship", 3, 10), step("pay"))
    async with world.worker(interpreter):
        flow = await world.start(block("try", both, otherwise=[step("refund")]), **held("ship", "pay"))
        await flow.has_asked("ship", "pay")
        await flow.end_try("pay", "declined")
        await flow.end_try("ship", "declined")
        await flow.notes()
        assert flow.asked[2:] == ["ship", "refund"]
