"""The rules of docs/journal-protocol.md against a real node. programs/flows.py describes the scripts."""

import asyncio
import re
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress
from urllib.request import urlopen

import pytest

from raftsched.client import Client, JobFailed
from tests.cluster.harness import Cluster
from tests.conformance.flows.batches import each_batch, run_on_node
from tests.conformance.flows.directed import Flow, World
from tests.conformance.flows.scripts import CANCEL, RESULTS, Action, ask, block, drain, spawn, step, wait
from tests.conformance.rules import rule
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster

GO = wait("go")
PAY = block("try", step("card"), otherwise=[step("invoice")])
PAY_ANYHOW = PAY | {"any": True}
PATCH = block("patch", step("new"), name="change", otherwise=[step("old")])


@pytest.fixture
async def world(node: str) -> AsyncIterator[World]:
    async with Client([node], timeout_s=DEADLINE_S) as client:
        yield World(client, node)


def calls_so_far(cluster: Cluster) -> Counter[str]:
    with urlopen(f"{cluster.http_url(1)}/metrics") as response:
        found = re.findall(r'rpc_seconds_count\{[^}]*method="[^"]*?(\w+)"[^}]*\} (\d+)', response.read().decode())
    return sum((Counter({method: int(count)}) for method, count in found), Counter())


async def warning_of(flow: Flow) -> str:
    await flow.notes()
    return (await flow.execution()).journal.warning


def together(*names: str) -> Action:
    return block("parallel", *map(step, names))


def outer(action: Action) -> Action:
    return step("outer") | {"body": [action]}


def held(*questions: str) -> dict[str, list[asyncio.Future[str]]]:
    return {question: [asyncio.Future()] for question in questions}


async def answer_together(flow: Flow, **answers: str) -> None:
    """Answers `held` questions once all have been asked, so that their steps are concurrent."""
    await eventually(lambda: set(answers) <= set(flow.asked), "the concurrent steps", every_s=0.02)
    for question, answer in answers.items():
        flow.open[question].set_result(answer)


@pytest.mark.suite("sdks")
@rule("J1", "J3", "J5", "J8", "J9", "J10")
@each_batch
async def test_generated_flows_lose_and_double_no_work(interpreter: list[str], node: str, seeds: range) -> None:
    if report := (await run_on_node(interpreter, node, seeds)).report():
        pytest.fail(report)


@pytest.mark.suite("sdks")
@rule("J1")
async def test_a_chain_needs_calls_and_raft_entries_in_proportion_to_its_length(
    world: World, interpreter: list[str], one_node: Cluster
) -> None:
    names, child = [f"link{number}" for number in range(25)], world.define(ask("child"))
    script = [action for name in names for action in (step(name), spawn(name, child.name), wait(), RESULTS)]
    async with world.worker(interpreter):
        calls, index = calls_so_far(one_node), one_node.status(1).applied_index
        flow = await world.start("strict", ask("run"), *script)
        assert await flow.notes() == ["run", *(note for name in names for note in (name, "child"))]
        calls, entries = calls_so_far(one_node) - calls, one_node.status(1).applied_index - index
    runs = flow.asked.count("run")
    assert (calls["GetJournal"], calls["CheckWait"]) == (runs - 1, len(names) + runs - 1)
    assert calls["SpawnChildren"] == calls["Claim"] + calls["Complete"] + calls["BulkChangeKeys"] == 2 * len(names)
    assert calls["ListChildren"] <= len(names)
    # A link takes about 11 entries. If each run repeated the earlier calls, those alone would take 36.
    assert entries < 30 * len(names)


@pytest.mark.suite("sdks")
@rule("J1", "J4")
async def test_the_largest_results_of_steps_reach_a_later_run(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start("strict", together("a", "b"), step("c"), GO, a=["large"], b=["large"], c=["large"])
        await flow.wake("go")
        notes = [(len(note), set(note)) for note in await flow.notes()]
        assert notes == [((1 << 20) - 2, {"x"})] * 3 + [(2, set("go"))]
        assert sorted(flow.asked) == ["a", "b", "c"]


@pytest.mark.suite("sdks")
@rule("J3", "J4", "J5")
async def test_only_a_steps_own_error_leads_to_its_fallback(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter) as worker:
        for handler in ("strict", "plain"):
            flow = await world.start(handler, PAY, GO, card=["down", "declined"])
            await flow.wake("go")
            assert (await flow.notes(), flow.asked) == (["declined", "invoice", "go"], ["card", "card", "invoice"])
            assert await flow.journal() == ["card FAILED handled", "invoice DONE", "WAIT DONE"]

            flow = await world.start(handler, ask("run"), PAY, card=["snooze"], run=["", "broken"])
            await flow.dead_letter()
            assert await flow.journal() == ["card PENDING"]

            flow = await world.start(handler, PAY_ANYHOW, step("ship"), card=["huge"])
            assert ((await flow.dead_letter()).attempt, await flow.journal()) == (1, ["card RESULT_LOST"])
            await flow.replay()
            assert (await flow.notes(), flow.asked) == (["ship"], ["card", "ship"])

        cancelled = await world.start("plain", ask("run"), PAY_ANYHOW, run=[answer := asyncio.Future()])
        await eventually(lambda: cancelled.asked, "the handler")
        await world.client.cancel_execution((await cancelled.execution()).id)
        answer.set_result("")
        assert ((await cancelled.dead_letter()).state, cancelled.asked) == ("CANCELLED", ["run"])

        flow = await world.start("strict", step("slow"), PAY_ANYHOW, slow=["drain slow"])
        await eventually(lambda: flow.asked, "the step")
        await drain(worker)
    assert (flow.asked, await flow.journal()) == (["slow"], ["slow DONE"])
    (attempt,) = (await flow.execution()).attempts
    assert (attempt.outcome, attempt.error_class) == ("SNOOZED", "raftsched.Shutdown")


@rule("J6", "J7")
async def test_old_code_leaves_the_failed_step_of_a_patch_to_new_code(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        flow = await world.start("strict", PATCH, new=["broken"])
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
async def test_changed_code_fails_or_warns_unless_it_is_patched(world: World, interpreter: list[str]) -> None:
    async def changed(handler: str, before: list[Action], after: list[Action]) -> Flow:
        flow = await world.start(handler, *before)
        await flow.wake("go", after)
        return flow

    original, both = [step("reserve"), GO], block("parallel", step("a"), step("b"))
    async with world.worker(interpreter) as worker:
        for script in ([step("new"), *original], [GO, step("new")], []):
            strict, plain = await asyncio.gather(*(changed(one, original, script) for one in ("strict", "plain")))
            letter = await strict.dead_letter()
            assert (letter.error_class, letter.attempt) == ("raftsched.JournalMismatch", 1)
            assert "reserve" in letter.error.splitlines()[0]
            strict.script = original
            await strict.replay()
            assert (await strict.notes(), strict.asked) == (["reserve", "go"], ["reserve"])
            assert "reserve" in await warning_of(plain)
            assert ("new" in plain.asked) == bool(script)

        # A failed step is not required, but a run must not simply return before it.
        for script, is_allowed in (([], False), ([step("other")], True)):
            flow = await world.start("plain", step("finale", "last"), last=["broken"])
            await flow.dead_letter()
            flow.script = script
            await flow.replay()
            assert (not await warning_of(flow)) == is_allowed
        await eventually(lambda: "finale" in worker.log(), "the warning is logged")

        for before, after, notes in (
            (original, [ask("end")], ["ended early"]),
            ([step("old"), GO], [PATCH, GO, block("patch", step("late"), name="change")], ["old", "go"]),
            ([GO], [GO, PATCH], ["go", "new"]),
            ([PATCH, GO], [PATCH, GO], ["new", "go"]),
            ([PATCH, GO], [step("new"), GO], ["new", "go"]),
        ):
            assert await (await changed("strict", before, after)).notes() == notes

        flow = await world.start("strict", both, GO, a=[answer := asyncio.Future()], b=[answer])
        await eventually(lambda: len(flow.asked) == 2, "both steps")
        answer.set_result("")
        await flow.wake("go", [GO])
        assert (await flow.dead_letter()).error_class == "raftsched.JournalMismatch"

        async def has_snoozed() -> bool:
            return "run" in flow.asked and (await flow.execution()).state == "SNOOZED"

        flow = await changed("strict", [PATCH, GO], [ask("run"), step("old"), GO])
        await eventually(has_snoozed, "the older code has left the execution to a newer worker", every_s=0.1)
        assert "old" not in flow.asked


@pytest.mark.suite("sdks")
@rule("J9", "J10")
async def test_a_failure_is_final_only_if_the_handler_has_handled_it(world: World, interpreter: list[str]) -> None:
    async def with_failed_child(handler: str, *script: Action, **answers: list[str]) -> tuple[Flow, Flow]:
        child = world.define(ask("child"), child=["refused"])
        return await world.start(handler, spawn("", child.name), *script, **answers), child

    async def is_child_replayed(handler: str, *script: Action) -> bool:
        flow, child = await with_failed_child(handler, *script, oops=["broken"])
        await flow.replay()
        await flow.notes()
        return len(child.asked) == 2

    async def is_step_repeated(handler: str, *script: Action) -> bool:
        flow = await world.start(handler, *script, card=["declined"], oops=["down"])
        await flow.notes()
        return flow.asked.count("card") == 2

    async with world.worker(interpreter):
        flow, _ = await with_failed_child("strict", wait(), step("next"))
        letter = await flow.dead_letter()
        assert (letter.error_class, "refused" in letter.error, flow.asked) == ("raftsched.ChildFailed", True, [])
        for handler, script, warns in (
            ("strict", [wait(allow=True)], False),
            ("plain", [wait()], True),
            ("plain", [wait(allow=True)], False),
            ("plain", [wait(), CANCEL], False),
            ("plain", [wait(), block("try", RESULTS)], False),
        ):
            flow, _ = await with_failed_child(handler, *script)
            assert bool(await warning_of(flow)) == warns, script

        caught = block("try", wait(), RESULTS, otherwise=[step("fallback")])
        for is_reopened, script, if_strict, if_plain in (
            (is_child_replayed, [wait(allow=True), step("next"), RESULTS], True, True),
            (is_child_replayed, [caught, step("oops")], False, False),
            (is_child_replayed, [caught, ask("oops")], False, True),
            (is_child_replayed, [block("try", wait()), step("oops")], False, True),
            (is_step_repeated, [PAY, step("oops")], False, False),
            (is_step_repeated, [PAY, ask("oops")], False, True),
            (is_step_repeated, [PAY, wait(), ask("oops")], False, False),
        ):
            found = await asyncio.gather(is_reopened("strict", *script), is_reopened("plain", *script))
            assert found == [if_strict, if_plain], script

        # A concurrent branch begins another step after this one has failed, and so seems to handle the failure.
        branches = block("parallel", step("oops"), block("try", step("a"), step("b")))
        failure, success = asyncio.Future(), asyncio.Future()
        flow = await world.start("strict", branches, oops=[failure], a=[success])
        await eventually(lambda: len(flow.asked) == 2, "both steps")
        failure.set_result("down")

        async def has_failed() -> bool:
            return "oops FAILED" in await flow.journal()

        await eventually(has_failed, "the error is recorded", every_s=0.1)
        success.set_result("a")
        assert (await flow.notes(), flow.asked[2:]) == (["oops", "a", "b"], ["b", "oops"])


@pytest.mark.suite("sdks")
@rule("J11")
async def test_a_snooze_after_a_final_failure_is_refused(world: World, interpreter: list[str]) -> None:
    async def objection(handler: str, script: list[Action]) -> str:
        flow = await world.start(handler, *script, card=["declined"], poll=["snooze"])
        with suppress(JobFailed):
            return "warns" if "inside a step" in await warning_of(flow) else ""
        assert "inside a step" in (await flow.execution()).error
        return "fails"

    timeout, poll = block("try", wait("paid", ms=1)), ask("poll")
    failing = spawn("", world.define(ask("child"), child=["refused"] * 4).name), block("try", wait(), RESULTS)
    async with world.worker(interpreter):
        for script, *expected in (
            ([*failing, step("remind"), poll], "fails", ""),
            ([*failing, poll], "", ""),
            ([timeout, step("remind"), poll], "fails", "warns"),
            ([timeout, spawn("remind"), wait(), poll], "fails", "warns"),
            ([PAY, poll], "fails", ""),
            ([PAY, wait(), poll], "fails", "warns"),
            ([PAY, step("poll")], "", ""),
            ([PAY, step("card"), poll], "", ""),
            ([timeout, step("remind"), timeout, poll], "", ""),
            ([block("try", step("card")), poll], "", ""),
        ):
            assert await asyncio.gather(objection("strict", script), objection("plain", script)) == expected, script


@rule("J11")
async def test_a_draining_handler_may_snooze_after_a_final_failure(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter) as worker:
        flow = await world.start("strict", PAY, ask("poll"), card=["declined"], poll=["drain snooze"])
        await eventually(lambda: "poll" in flow.asked, "the handler")
        await drain(worker)
    execution = await flow.execution()
    assert [attempt.outcome for attempt in execution.attempts] == ["SNOOZED"]


@rule("J12")
async def test_a_second_wait_for_a_signal_is_refused(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        strict, plain = [await world.start(handler, GO, GO, step("mail")) for handler in ("strict", "plain")]
        await asyncio.gather(strict.signal("go"), plain.signal("go"))
        assert "its own name" in (await strict.dead_letter()).error
        assert "its own name" in await warning_of(plain)
    assert (strict.asked, plain.asked) == ([], ["mail"])


@rule("J6", "J10")
async def test_a_flow_never_succeeds_with_a_step_and_its_compensation(world: World, interpreter: list[str]) -> None:
    trip = block("undo", together("car", "hotel"), otherwise=[together("refund", "mail")])
    async with world.worker(interpreter):
        flow = await world.start("strict", trip, step("confirm"), **held("car", "hotel", "refund", "mail"))
        await answer_together(flow, car="down", hotel="")
        await answer_together(flow, refund="", mail="")
        assert (await flow.dead_letter()).error_class == "raftsched.JournalMismatch"


@rule("J6")
async def test_a_flow_never_succeeds_with_both_branches_for_a_late_child(world: World, interpreter: list[str]) -> None:
    child, use = world.define(GO), block("try", RESULTS, step("use"), any=True, otherwise=[together("a", "b")])
    script = spawn("", child.name), block("try", wait(ms=1)), use, ask("oops")
    async with world.worker(interpreter):
        flow = await world.start("strict", *script, oops=["broken"], **held("a", "b"))
        await answer_together(flow, a="", b="")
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
        flow = await world.start("strict", patch, oops=["broken"], **held(*begun))
        await answer_together(flow, **dict.fromkeys(begun, ""))
        await flow.dead_letter()
        flow.script = [together("common", "old")]
        await flow.replay()
        await eventually(has_run, "the old code has run", every_s=0.1)
        assert ((await flow.execution()).state, "old" in flow.asked) == ("SNOOZED", False)


@rule("J6", "J8")
async def test_a_patch_applies_after_the_nested_calls_that_a_run_skips(world: World, interpreter: list[str]) -> None:
    async with world.worker(interpreter):
        for handler, inner in (("plain", step("inner")), ("strict", block("patch", name="inner"))):
            flow = await world.start(handler, outer(inner), ask("oops"), PATCH, oops=["down"])
            assert (await flow.notes(), await warning_of(flow)) == (["outer", "oops", "new"], "")

        # A step that runs again does not skip them.
        flow = await world.start("plain", outer(step("old")), outer=["broken"])
        await flow.dead_letter()
        flow.script = [outer(PATCH)]
        await flow.replay()
        assert (await flow.notes(), flow.asked) == (["outer"], ["old", "outer", "outer"])
        assert not await warning_of(flow)


@rule("J1", "J3", "J10")
async def test_a_step_that_runs_again_keeps_the_path_of_its_inner_steps(world: World, interpreter: list[str]) -> None:
    one_try = block("try", outer(step("card")), otherwise=[step("invoice")])
    async with world.worker(interpreter):
        for action, first_answer, expected in (
            (outer(PAY), "declined", "card invoice outer outer"),
            (one_try | {"otherwise": [one_try]}, "declined", "card card outer outer"),
            (outer(block("undo", step("card"), otherwise=[step("log")])), "down", "card log card outer outer"),
        ):
            flow = await world.start("plain", action, card=[first_answer], outer=["down"])
            assert (await warning_of(flow), " ".join(flow.asked)) == ("", expected), action


@rule("J6")
async def test_a_strict_handler_cannot_nest_steps(world: World, interpreter: list[str]) -> None:
    # The retry would charge the card, and skip the refund that has taken effect.
    pay = block("undo", step("card"), otherwise=[step("refund")])
    async with world.worker(interpreter):
        for action in (outer(pay), block("try", outer(pay), any=True, otherwise=[step("fallback")])):
            flow = await world.start("strict", action, card=["down"])
            letter = await flow.dead_letter()
            assert (letter.attempt, flow.asked, await flow.journal()) == (1, [], ["outer PENDING"])
            assert re.search("card.* inside another step", letter.error)
            flow.script = [step("card")]
            await flow.replay()
            assert await flow.notes() == ["card"]
