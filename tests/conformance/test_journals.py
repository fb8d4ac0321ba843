"""The rules of docs/journal-protocol.md against a real node. programs/flows.py describes the scripts."""

import asyncio
import itertools
import re
from contextlib import suppress

import pytest

from raftsched.client import Client, JobFailed, RaftschedError
from tests.cluster.harness import Cluster
from tests.conformance.call_counts import calls_so_far
from tests.conformance.flows.batches import each_batch, run_on_node
from tests.conformance.flows.directed import Flow, World, held
from tests.conformance.flows.scripts import (
    RESULTS,
    Action,
    ask,
    block,
    drain,
    inside,
    retried,
    send,
    sleep,
    spawn,
    step,
    together,
    wait,
)
from tests.conformance.rules import rule
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster

GO = wait("go")
PAY = block("try", step("card"), otherwise=[step("invoice")])
PAY_ANYHOW = PAY | {"any": True}
PATCH = block("patch", step("new"), name="change", otherwise=[step("old")])


@pytest.mark.suite("sdks")
@rule("J1", "J3", "J5", "J8", "J9", "J10", "J14", "J16")
@each_batch
async def test_generated_flows_lose_and_double_no_work(interpreter: list[str], node: str, seeds: range) -> None:
    batch = await run_on_node(interpreter, node, seeds)
    if report := batch.report():
        pytest.fail(report)
    assert any(trial.accidents["lost pause"] for trial in batch.trials)


@pytest.mark.suite("sdks")
@rule("J1")
async def test_a_chain_needs_calls_and_raft_entries_in_proportion_to_its_length(
    interpreter: list[str], own_node: Cluster
) -> None:
    client = Client([own_node.addresses[1]], timeout_s=DEADLINE_S)
    world = World(client, own_node.addresses[1])
    names, child = [f"link{number}" for number in range(25)], world.define(ask("child"))
    script = [action for name in names for action in (step(name), spawn(name, child.name), wait(), RESULTS)]
    async with client, world.worker(interpreter):
        calls, index = calls_so_far(own_node), own_node.status(1).applied_index
        flow = await world.start(ask("run"), *script)
        assert await flow.notes() == ["run", *(note for name in names for note in (name, "child"))]
        calls, entries = calls_so_far(own_node) - calls, own_node.status(1).applied_index - index
    runs = flow.asked.count("run")
    assert (calls["GetJournal"], calls["CheckWait"]) == (runs - 1, len(names) + runs - 1)
    # An SDK need not ask whether a spawn exists if its list is in memory (W37).
    assert calls["SpawnChildren"] in (len(names), 2 * len(names))
    assert calls["Claim"] + calls["Complete"] + calls["BulkChangeKeys"] == 2 * len(names)
    assert calls["ListChildren"] <= len(names)
    # A link takes about 11 entries. If each run repeated the earlier calls, those alone would take 36.
    assert entries < 30 * len(names)


@pytest.mark.suite("sdks")
@rule("J1", "J4")
async def test_the_largest_results_of_steps_reach_a_later_run(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(together("a", "b"), step("c"), GO, a=["large"], b=["large"], c=["large"])
        await flow.wake("go")
        notes = [(len(note), set(note)) for note in await flow.notes()]
        assert notes == [((1 << 20) - 2, {"x"})] * 3 + [(2, set("go"))]
        assert sorted(flow.asked) == ["a", "b", "c"]


@pytest.mark.suite("sdks")
@rule("J3", "J4", "J5")
async def test_only_a_steps_own_error_leads_to_its_fallback(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter) as worker:
        flow = await world.start(PAY, GO, card=["declined"])
        await flow.wake("go")
        assert (await flow.notes(), flow.asked) == (["declined", "invoice", "go"], ["card", "invoice"])
        assert await flow.journal() == ["card FAILED handled", "invoice DONE", "WAIT DONE"]

        flow = await world.start(ask("run"), PAY_ANYHOW, card=["snooze"], run=["", "broken"])
        await flow.dead_letter()
        assert await flow.journal() == ["card PENDING"]

        flow = await world.start(PAY_ANYHOW, step("ship"), card=["huge"])
        assert ((await flow.dead_letter()).attempt, await flow.journal()) == (1, ["card RESULT_LOST"])
        with pytest.raises(RaftschedError, match="--from"):
            await flow.replay()
        await flow.replay("card")
        assert (await flow.notes(), flow.asked) == (["card", "ship"], ["card", "card", "ship"])

        cancelled = await world.start(ask("run"), PAY_ANYHOW, run=[answer := asyncio.Future()])
        await eventually(lambda: cancelled.asked, "the handler")
        await world.client.cancel_execution((await cancelled.execution()).id)
        answer.set_result("")
        assert ((await cancelled.dead_letter()).state, cancelled.asked) == ("CANCELLED", ["run"])

        flow = await world.start(step("slow"), PAY_ANYHOW, slow=["drain slow"])
        await eventually(lambda: flow.asked, "the step")
        await drain(worker)
    assert (flow.asked, await flow.journal()) == (["slow"], ["slow DONE"])
    (attempt,) = (await flow.execution()).attempts
    assert (attempt.outcome, attempt.error_class) == ("SNOOZED", "raftsched.Shutdown")


@rule("J6", "J7")
async def test_old_code_leaves_the_failed_step_of_a_patch_to_new_code(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(PATCH, new=["broken"])
        await flow.dead_letter()
        flow.script = [step("old")]
        await flow.replay()

        async def has_run() -> bool:
            return (await flow.execution()).state in ("SNOOZED", "SUCCEEDED")

        await eventually(has_run, "the old code has run", every_s=0.1)
        # Code from which the patch has been removed again may continue.
        flow.script = [step("new")]
        assert (await flow.notes(), flow.asked) == (["new"], ["new", "new"])


@pytest.mark.suite("sdks")
@rule("J6", "J7", "J8")
async def test_changed_code_fails_unless_it_is_patched(world: World, interpreter: list[str]) -> None:
    async def changed(before: list[Action], after: list[Action]) -> Flow:
        flow = await world.start(*before)
        await flow.wake("go", after)
        return flow

    original, both = [step("reserve"), GO], block("parallel", step("a"), step("b"))
    async with world.worker(interpreter):
        for script in ([step("new"), *original], [GO, step("new")], []):
            flow = await changed(original, script)
            letter = await flow.dead_letter()
            assert (letter.error_class, letter.attempt) == ("raftsched.JournalMismatch", 1)
            assert "reserve" in letter.error.splitlines()[0]
            flow.script = original
            await flow.replay()
            assert (await flow.notes(), flow.asked) == (["reserve", "go"], ["reserve"])

        # A failed step is not required, but a run must not simply return before it.
        flow = await world.start(step("finale"), finale=["broken"])
        await flow.dead_letter()
        flow.script = []
        await flow.replay()
        assert (await flow.dead_letter()).error_class == "raftsched.JournalMismatch"
        flow.script = [step("other")]
        await flow.replay()
        assert await flow.notes() == ["other"]

        for before, after, notes in (
            (original, [ask("end")], ["ended early"]),
            ([step("old"), GO], [PATCH, GO, block("patch", step("late"), name="change")], ["old", "go"]),
            ([GO], [GO, PATCH], ["go", "new"]),
            ([PATCH, GO], [PATCH, GO], ["new", "go"]),
            ([PATCH, GO], [step("new"), GO], ["new", "go"]),
        ):
            assert await (await changed(before, after)).notes() == notes

        flow = await world.start(both, GO, a=[answer := asyncio.Future()], b=[answer])
        await eventually(lambda: len(flow.asked) == 2, "both steps")
        answer.set_result("")
        await flow.wake("go", [GO])
        assert (await flow.dead_letter()).error_class == "raftsched.JournalMismatch"

        async def has_snoozed() -> bool:
            return "run" in flow.asked and (await flow.execution()).state == "SNOOZED"

        flow = await changed([PATCH, GO], [ask("run"), step("old"), GO])
        await eventually(has_snoozed, "the older code has left the execution to a newer worker", every_s=0.1)
        assert "old" not in flow.asked


@pytest.mark.suite("sdks")
@rule("J9", "J10")
async def test_a_failure_is_final_only_if_the_handler_has_handled_it(world: World, interpreter: list[str]) -> None:
    async def with_failed_child(*script: Action, **answers: list[str]) -> tuple[Flow, Flow]:
        child = world.define(ask("child"), child=["refused"])
        return await world.start(spawn("", child.name), *script, **answers), child

    async def is_child_replayed(*script: Action) -> bool:
        flow, child = await with_failed_child(*script, oops=["broken"])
        await flow.replay()
        await flow.notes()
        return len(child.asked) == 2

    async with world.worker(interpreter):
        flow, _ = await with_failed_child(wait(), step("next"))
        letter = await flow.dead_letter()
        assert (letter.error_class, "refused" in letter.error, flow.asked) == ("raftsched.ChildFailed", True, [])
        flow, _ = await with_failed_child(wait(allow=True), step("next"))
        assert await flow.notes() == ["next"]

        caught = block("try", wait(), RESULTS, otherwise=[step("fallback")])
        assert await is_child_replayed(wait(allow=True), step("next"), RESULTS)
        for script in ([caught, step("oops")], [caught, ask("oops")], [block("try", wait()), step("oops")]):
            assert not await is_child_replayed(*script), script
        for script in ([step("oops")], [ask("oops")], [wait(), ask("oops")]):
            flow = await world.start(PAY, *script, card=["declined"], oops=["broken"])
            await flow.replay()
            assert (await flow.notes(), flow.asked.count("card")) == (["declined", "invoice", "oops"], 1), script

        # A concurrent step begins another try after this one has failed, and so seems to handle the failure.
        flow = await world.start(together("oops", "a"), **held("oops", "a"))
        await flow.has_asked("oops", "a")
        await flow.end_try("oops", "broken")
        await flow.end_try("a", "down")
        await flow.replay()
        assert (await flow.notes(), flow.asked[2:]) == (["oops", "a"], ["a", "oops"])


@pytest.mark.suite("sdks")
@rule("J11")
async def test_a_snooze_after_a_final_failure_is_refused(world: World, interpreter: list[str]) -> None:
    async def is_refused(script: list[Action]) -> bool:
        flow = await world.start(*script, card=["declined"], poll=["snooze"])
        with suppress(JobFailed):
            await flow.notes()
            return False
        assert "inside a step" in (await flow.execution()).error
        return True

    timeout, poll = block("try", wait("paid", ms=1)), ask("poll")
    failing = spawn("", world.define(ask("child"), child=["refused"] * 4).name), block("try", wait(), RESULTS)
    async with world.worker(interpreter):
        for script, expected in (
            ([*failing, step("remind"), poll], True),
            ([*failing, poll], False),
            ([timeout, step("remind"), poll], True),
            ([timeout, spawn("remind"), wait(), poll], True),
            ([PAY, poll], True),
            ([PAY, wait(), poll], True),
            ([PAY, step("poll")], False),
            ([PAY, step("card"), poll], False),
            ([timeout, step("remind"), timeout, poll], False),
            ([block("try", step("card")), poll], False),
        ):
            assert await is_refused(script) == expected, script


@rule("J11")
async def test_a_draining_handler_may_snooze_after_a_final_failure(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter) as worker:
        flow = await world.start(PAY, ask("poll"), card=["declined"], poll=["drain snooze"])
        await eventually(lambda: "poll" in flow.asked, "the handler")
        await drain(worker)
    execution = await flow.execution()
    assert [attempt.outcome for attempt in execution.attempts] == ["SNOOZED"]


@rule("J12")
async def test_a_second_wait_for_a_signal_is_refused(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(GO, GO, step("mail"))
        await flow.signal("go")
        assert ("its own name" in (await flow.dead_letter()).error, flow.asked) == (True, [])


@rule("J10", "J15")
async def test_a_replay_calls_no_step_after_its_compensation(world: World, interpreter: list[str]) -> None:
    trip = block("undo", together("car", "hotel"), otherwise=[together("refund", "mail")])
    async with world.worker(interpreter):
        flow = await world.start(trip, step("confirm"), **held("car", "hotel", "refund", "mail"))
        await flow.answer_together(car="declined", hotel="")
        await flow.answer_together(refund="", mail="")
        await flow.replay()
        assert "declined" in (await flow.dead_letter()).error
        assert sorted(flow.asked) == ["car", "hotel", "mail", "refund"]


@rule("J6")
async def test_a_flow_never_succeeds_with_both_branches_for_a_late_child(world: World, interpreter: list[str]) -> None:
    child, use = world.define(GO), block("try", RESULTS, step("use"), any=True, otherwise=[together("a", "b")])
    script = spawn("", child.name), block("try", wait(ms=1)), use, ask("oops")
    async with world.worker(interpreter):
        flow = await world.start(*script, oops=["broken"], **held("a", "b"))
        await flow.answer_together(a="", b="")
        await eventually(lambda: child.job_id, "the child")
        await child.signal("go")
        await child.notes()
        await flow.replay()
        assert (await flow.dead_letter()).error_class == "raftsched.JournalMismatch"


@rule("J7")
@pytest.mark.parametrize("begun", [(), ("common", "new")], ids=["no call", "concurrent steps"])
async def test_old_code_adds_nothing_after_a_patch(
    world: World, interpreter: list[str], begun: tuple[str, ...]
) -> None:
    async def has_run() -> bool:
        return (await flow.execution()).state in ("SNOOZED", "SUCCEEDED", "DEAD_LETTER")

    async with world.worker(interpreter):
        patch = block("patch", together(*begun), ask("oops"), name="change")
        flow = await world.start(patch, oops=["broken"], **held(*begun))
        await flow.answer_together(**dict.fromkeys(begun, ""))
        await flow.dead_letter()
        flow.script = [together("common", "old")]
        await flow.replay()
        await eventually(has_run, "the old code has run", every_s=0.1)
        assert ((await flow.execution()).state, "old" in flow.asked) == ("SNOOZED", False)
        assert (await flow.execution()).attempts[0].error_class == "raftsched.UnknownPatch"


@rule("J6", "J8")
async def test_a_patch_applies_after_an_inner_patch_that_a_run_skips(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start(inside("outer", block("patch", name="inner")), ask("oops"), PATCH, oops=["down"])
        assert await flow.notes() == ["outer", "oops", "new"]


@rule("J6")
async def test_a_step_cannot_call_a_step(world: World, interpreter: list[str]) -> None:
    # The retry would charge the card, and skip the refund that has taken effect.
    pay = block("undo", step("card"), otherwise=[step("refund")])
    async with world.worker(interpreter):
        for action in (
            inside("outer", pay),
            block("try", inside("outer", pay), any=True, otherwise=[step("fallback")]),
        ):
            flow = await world.start(action, card=["down"])
            letter = await flow.dead_letter()
            assert (letter.attempt, flow.asked, await flow.journal()) == (1, [], ["outer PENDING"])
            assert re.search("card.* inside another step", letter.error)
            flow.script = [step("card")]
            await flow.replay()
            assert await flow.notes() == ["card"]


@rule("J16")
async def test_a_step_keeps_its_own_key_until_a_replay_forgets_its_success(
    world: World, interpreter: list[str]
) -> None:
    script = ask("before"), step("a"), together("b", "c"), step("d"), step("e"), ask("after")
    async with world.worker(interpreter):
        flow = await world.start(*script, a=["down", "snooze", "run key"], e=["broken"] * 2, **held("b", "c"))
        await flow.answer_together(b="down", c="c")
        await flow.replay()
        await flow.replay("d")
        (run_key,) = {*flow.keys["before"]}
        assert await flow.notes() == ["before", run_key, *"bcde", "after"]
    # For each step, the number of its calls and of its keys.
    counts = {name: (len(flow.keys[name]), len({*flow.keys[name]})) for name in "abcde"}
    assert counts == {"a": (3, 1), "b": (2, 1), "c": (1, 1), "d": (2, 2), "e": (3, 1)}
    assert {*flow.keys["before"], *flow.keys["after"]} == {run_key}
    assert len({key for keys in flow.keys.values() for key in keys}) == 7, "no two steps share a key"


@rule("J16")
async def test_each_step_deduplicates_under_its_own_key(world: World, interpreter: list[str]) -> None:
    charge, mail = ({"do": "dedup", "id": name} for name in ("charge", "mail"))
    async with world.worker(interpreter):
        flow = await world.start(inside("a", charge), inside("b", mail), a=["down"])
        assert (await flow.notes(), flow.asked) == (["a", "b"], ["charge", "a", "a", "mail", "b"])


@rule("J17")
async def test_a_job_is_sent_once_or_the_flow_is_refused(world: World, interpreter: list[str]) -> None:
    async def count(handler: str) -> int:
        return [job.handler async for job in world.client.list(linearizable=True)].count(handler)

    async def refusal(flow: Flow, handler: str) -> None:
        letter = await flow.dead_letter()
        assert (letter.attempt, handler in letter.error, "step" in letter.error) == (1, True, True), letter.error

    names = (f"{world.queue}.{number}" for number in itertools.count())
    async with world.worker(interpreter):
        for script_for in (
            lambda name: [inside("mail", send(name)), GO],
            lambda name: [send(name, request_id=name), GO],
            lambda name: [GO, send(name)],
            lambda name: [GO, send(name), retried("card", 2, ms=200)],
        ):
            flow = await world.start(*script_for(name := next(names)), card=["declined"])
            await flow.wake("go")
            await flow.notes()
            assert await count(name) == 1, flow.script

        for pause in (GO, sleep(60_000), block("try", GO, any=True, otherwise=[step("wrong")])):
            flow = await world.start(send(name := next(names)), pause)
            await refusal(flow, name)
            assert (await count(name), flow.asked) == (1, []), flow.script

        flow = await world.start(GO)
        await flow.wake("go", [send(name := next(names)), GO])
        await refusal(flow, name)
        assert await count(name) == 0

        flow = await world.start(step("charge"), send(name := next(names)), ask("read"), step("ship"), read=["down"])
        await refusal(flow, name)
        assert (await count(name), flow.asked) == (1, ["charge", "read"])

        flow = await world.start(step("charge"), send(name := next(names)), step("ship"), ask("end"), end=["snooze"])
        await refusal(flow, name)
        assert (await count(name), flow.asked) == (1, ["charge", "ship", "end"])

        # A handler without steps or waits is retried as a whole.
        flow = await world.start(send(name := next(names)), ask("read"), read=["down"])
        await flow.notes()
        assert await count(name) == 2


@rule("J17")
async def test_a_handler_that_goes_on_after_a_suspension_has_no_effect(world: World, interpreter: list[str]) -> None:
    name = f"{world.queue}.refund"
    async with world.worker(interpreter):
        for effect in (send(name, request_id=name), {"do": "dedup", "id": "refund"}):
            flow = await world.start(block("undo", GO, otherwise=[effect]))
            await flow.wake("go")
            await flow.notes()
            assert (flow.asked, name in [job.handler async for job in world.client.list(linearizable=True)]) == (
                [],
                False,
            )


@rule("J18")
@pytest.mark.parametrize("order", ["cab", "bca"])
async def test_concurrent_steps_end_in_the_same_order_in_every_run(
    world: World, interpreter: list[str], order: str
) -> None:
    steps = block("collect", step("a"), block("try", step("b")), step("c"))
    answers = {"a": "a", "b": "declined", "c": "c"}
    async with world.worker(interpreter):
        flow = await world.start(steps, GO, **held(*order))
        await flow.has_asked(*order)
        for name in order:
            await flow.end_try(name, answers[name])
        await flow.wake("go")
        assert await flow.notes() == [*(answers[name] for name in order), "go"]


@rule("J18")
async def test_remembered_outcomes_come_before_new_ones(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter) as worker:
        flow = await world.start(block("collect", *map(step, "abc")), **held(*"abc"))
        await flow.has_asked(*"abc")
        await flow.end_try("c", "c")
        await flow.end_try("b", "b")
        await flow.answer_together(a="drain snooze")
        await drain(worker)
    async with world.worker(interpreter):
        assert await flow.notes() == [*"cba"]
