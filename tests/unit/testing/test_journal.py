"""Each run of a handler follows the journal of its earlier runs, against a real node."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftsched.client import (
    ChildFailed,
    Context,
    Execution,
    JobSpec,
    JournalMismatch,
    PermanentError,
    RaftschedError,
    RetryPolicy,
    Unavailable,
    Worker,
)
from raftsched.client.flows import run
from raftsched.testing import LocalCluster
from tests.waiting import EXPIRING_S

ENDLESS = JobSpec("endless", queue="nobody")


class Flow:
    """One parent, with effects that are recorded and that fail while they are `down`."""

    def __init__(self, app: Worker, cluster: LocalCluster) -> None:
        self.app, self.cluster = app, cluster
        self.effects: list[str] = []
        self.down: set[str] = set()
        self.task = app.task(name="act", retry=RetryPolicy(max_attempts=1))(self.act)
        cluster.raise_errors = False

    def act(self, name: str) -> str:
        if name in self.down:
            raise ConnectionError(name)
        self.effects.append(name)
        return name

    def start(self, parent: Callable[[Context], Any]) -> Execution:
        self.app.handler("parent")(parent)
        self.cluster.add_worker(self.app)
        self.job = self.cluster.client.create("parent", retry=RetryPolicy(max_attempts=3)).id
        return self.settle()

    def settle(self) -> Execution:
        self.cluster.advance(60)
        return self.cluster.client.get_execution(self.cluster.client.get(self.job).last_execution_id)

    def signal(self, name: str = "go") -> Execution:
        self.cluster.client.signal(self.job, name, 7)
        return self.settle()

    def replay(self) -> Execution:
        self.down.clear()
        self.cluster.client.replay([self.cluster.client.get(self.job).last_execution_id])
        return self.settle()


@pytest.fixture
def flow(app: Worker, cluster: LocalCluster) -> Flow:
    return Flow(app, cluster)


@pytest.fixture
def on_request(monkeypatch: pytest.MonkeyPatch) -> list[Callable[[str], object]]:
    """Functions that are called with the method's name before each request of a run."""
    send, listeners = run._send, []

    async def observed(request: Any, client: Any) -> Any:
        for listener in listeners:
            listener(type(request).__name__.removesuffix("Request"))
        return await send(request, client)

    monkeypatch.setattr(run, "_send", observed)
    return listeners


def test_a_handled_error_is_remembered_for_each_try(flow: Flow) -> None:
    def parent(ctx: Context) -> None:
        for _ in range(2):
            with contextlib.suppress(ConnectionError):
                ctx.step("card", flow.act, "card")
                return
        ctx.wait(signal="go")

    flow.down = {"card"}
    flow.start(parent)
    flow.down.clear()
    assert (flow.signal().state, flow.effects) == ("SUCCEEDED", [])


@pytest.mark.parametrize("outer", ["step", "spawn"])
def test_a_handler_cannot_nest_steps(flow: Flow, outer: str) -> None:
    def jobs(ctx: Context) -> Iterator[JobSpec]:
        ctx.step("inner", flow.act, "inner")
        yield ENDLESS

    def parent(ctx: Context) -> None:
        if outer == "step":
            ctx.step("outer", lambda: len(list(jobs(ctx))))
        else:
            ctx.spawn(jobs(ctx))

    letter = flow.start(parent)
    assert (letter.state, letter.attempt, flow.effects) == ("DEAD_LETTER", 1, [])
    assert "'inner' inside another step or a spawn" in letter.error


def test_a_mismatch_cannot_be_caught_and_reaches_the_test(flow: Flow) -> None:
    def parent(ctx: Context) -> None:
        with contextlib.suppress(JournalMismatch):
            ctx.step(f"pay-{len(flow.effects)}", flow.act, "pay")
            ctx.wait(signal="go")

    flow.start(parent)
    flow.cluster.raise_errors = True
    with pytest.raises(JournalMismatch, match="the step 'pay-1' without reaching the step 'pay-0', which is entry 0"):
        flow.signal()
    assert (flow.settle().error_class, flow.effects) == ("raftsched.JournalMismatch", ["pay"])


@pytest.mark.parametrize(("declares", "expected"), [(False, "DEAD_LETTER"), (True, "SUCCEEDED")])
def test_an_early_return(flow: Flow, declares: bool, expected: str) -> None:
    def parent(ctx: Context) -> object:
        if flow.effects:
            return ctx.end_early(1) if declares else 1
        ctx.spawn([flow.task.prepare("a")])
        return ctx.wait()

    assert flow.start(parent).state == expected


def test_a_patch_applies_only_ahead_of_the_journal_and_a_wait_takes_the_first_signal(flow: Flow) -> None:
    is_deployed = False

    def parent(ctx: Context) -> object:
        if is_deployed and ctx.patched("before"):
            ctx.step("before", flow.act, "before")
        first = ctx.wait_any("paid", "cancelled")
        if is_deployed and ctx.patched("after"):
            ctx.step("after", flow.act, "after")
        ctx.wait(signal="paid")
        return first

    flow.start(parent)
    is_deployed = True
    flow.signal("cancelled")
    assert flow.signal("paid").state == "SUCCEEDED"
    assert (flow.cluster.client.wait_value(flow.job), flow.effects) == (["cancelled", 7], ["after"])


@pytest.mark.parametrize(("allows", "expected"), [(False, "DEAD_LETTER"), (True, "SUCCEEDED")])
def test_a_failed_child(flow: Flow, allows: bool, expected: str) -> None:
    def parent(ctx: Context) -> None:
        ctx.spawn(map(flow.task.prepare, "ab"))
        ctx.wait(allow_failures=allows)

    flow.down = {"b"}
    assert flow.start(parent).state == expected


def test_every_run_gets_the_child_that_failed_first(flow: Flow) -> None:
    seen = []

    def parent(ctx: Context) -> None:
        parts = ctx.spawn([ENDLESS, flow.task.prepare("b")])
        try:
            ctx.wait(fail_fast=True)
        except ChildFailed as error:
            seen.append(error.metadata["error_class"])
            with pytest.raises(ChildFailed):
                list(parts.results())
            parts.cancel()
        ctx.wait(signal="go")

    flow.down = {"b"}
    flow.start(parent)
    assert (flow.signal().state, seen) == ("SUCCEEDED", ["ConnectionError"] * 2)


def test_a_lost_result_never_repeats_its_step(flow: Flow) -> None:
    def large() -> str:
        return flow.act("a") * (1 << 20)

    assert "has taken effect, but its result is lost" in flow.start(lambda ctx: ctx.step("a", large)).error
    with pytest.raises(RaftschedError, match="--from a"):
        flow.replay()
    assert flow.effects == ["a"]


def test_a_send_is_a_step(flow: Flow) -> None:
    def parent(ctx: Context) -> object:
        handles = [ctx.step("a", flow.task.send, "a"), ctx.step("b", lambda: flow.task.send("b"))]
        handles += ctx.step("c", flow.app.send_many, [flow.task.prepare("c")])
        ctx.wait(signal="go")
        return [sent.result() for sent in handles if sent.is_new]

    flow.start(parent)
    assert flow.signal().state == "SUCCEEDED"
    assert flow.cluster.client.wait_value(flow.job) == sorted(flow.effects) == ["a", "b", "c"]


@pytest.mark.parametrize("when", ["claim", "function", "gather"])
def test_a_timeout_around_a_step_is_remembered(flow: Flow, when: str) -> None:
    timeouts = []

    async def parent(ctx: Context) -> None:
        async def hang() -> None:
            flow.act("hang")
            if len(flow.effects) == len(names):
                limit.reschedule(0)
            await asyncio.Event().wait()

        try:
            async with asyncio.timeout(0 if when == "claim" and not timeouts else None) as limit:
                steps = [ctx.astep(name, hang) for name in names]
                await (asyncio.gather(*steps) if when == "gather" else steps[0])
        except TimeoutError:
            timeouts.append(None)
            await ctx.await_(signal="go")

    names = "ab" if when == "gather" else "a"
    flow.start(parent)
    assert (flow.signal().state, len(timeouts)) == ("SUCCEEDED", 2)
    assert len(flow.effects) == (0 if when == "claim" else len(names))


def test_a_timeout_of_wait_for_is_remembered(flow: Flow) -> None:
    limits_s = [EXPIRING_S, None]

    async def parent(ctx: Context) -> None:
        try:
            await asyncio.wait_for(ctx.astep("hang", asyncio.Event().wait), limits_s.pop(0))
        except TimeoutError:
            await ctx.await_(signal="go")

    flow.start(parent)
    assert flow.signal().state == "SUCCEEDED"


def test_a_timeout_during_the_completion_starts_no_fallback(flow: Flow) -> None:
    async def parent(ctx: Context) -> None:
        try:
            async with asyncio.timeout(None) as limit:
                await ctx.astep("card", lambda: limit.reschedule(0) or flow.act("card"))
        except TimeoutError:
            flow.act("invoice")

    assert (flow.start(parent).state, flow.effects) == ("SUCCEEDED", ["card"])


@pytest.mark.parametrize("is_caught", [True, False])
def test_a_task_group_cancels_its_steps_in_every_run(flow: Flow, is_caught: bool) -> None:
    async def slow() -> None:
        if flow.down:
            await asyncio.Event().wait()
        flow.act("slow")

    async def parent(ctx: Context) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.astep("slow", slow))
                group.create_task(ctx.astep("a", flow.act, "a"))
        except* ConnectionError:
            if not is_caught:
                raise
        await ctx.await_(signal="go")

    flow.down = {"a"}
    flow.start(parent)
    if not is_caught:
        flow.replay()
    assert (flow.signal().state, sorted(flow.effects)) == ("SUCCEEDED", [] if is_caught else ["a", "slow"])


def test_a_draining_worker_finishes_its_steps_and_begins_no_other(flow: Flow) -> None:
    async def parent(ctx: Context) -> None:
        async def first() -> None:
            flow.cluster.drain()
            flow.act("first")

        async def second() -> None:
            if flow.effects == ["run"]:
                await ctx.draining.await_()
            await ctx.astep("second", flow.act, "second")

        flow.act("run")
        await asyncio.gather(ctx.astep("first", first), second())

    assert flow.start(parent).attempts[0].error_class == "raftsched.Shutdown"
    assert flow.effects == ["run", "first", "run", "second"]


def test_an_outage_is_not_the_failure_of_a_step(flow: Flow, on_request: list[Any]) -> None:
    def fail_once(_method: str) -> None:
        on_request.clear()
        raise Unavailable

    def parent(ctx: Context) -> None:
        for name in ("card", "invoice"):
            with contextlib.suppress(Exception):
                ctx.step(name, flow.act, name)
                return
        raise PermanentError

    on_request.append(fail_once)
    assert (flow.start(parent).state, flow.effects) == ("SUCCEEDED", ["card"])


def test_a_chain_sends_no_remembered_call(flow: Flow, on_request: list[Any]) -> None:
    def parent(ctx: Context) -> None:
        for name in "abcde":
            link = ctx.spawn([flow.task.prepare(ctx.step(name, str, name))], key=name)
            ctx.wait()
            assert list(link.results()) == [name]

    methods: list[str] = []
    on_request.append(methods.append)
    assert flow.start(parent).state == "SUCCEEDED"
    each = {"GetJournal": 1, "Claim": 1, "Complete": 1, "SpawnChildren": 1, "CheckWait": 2, "ListChildren": 1}
    assert Counter(methods) == {method: 5 * count for method, count in each.items()}


def test_results_never_blame_a_child_that_the_handler_went_on_to_cancel(flow: Flow) -> None:
    def parent(ctx: Context) -> None:
        parts = ctx.spawn([ENDLESS, flow.task.prepare("b")])
        ctx.wait(fail_fast=True, allow_failures=True)
        try:
            list(parts.results())
        except ChildFailed as error:
            flow.act(error.metadata["error_class"])
            parts.cancel()
        ctx.wait(signal="go")

    flow.down = {"b"}
    flow.start(parent)
    assert (flow.signal().state, flow.effects) == ("SUCCEEDED", ["ConnectionError"] * 2)


def test_a_concurrent_failure_is_final_after_its_compensation(flow: Flow) -> None:
    async def parent(ctx: Context) -> None:
        undone = asyncio.Event()
        steps = ctx.astep("hotel", undone.wait), ctx.astep("car", flow.act, "car")
        try:
            await asyncio.gather(*steps)
        except ConnectionError:
            undone.set()
            await ctx.astep("undo", int)
            raise

    flow.down = {"car"}
    flow.start(parent)
    assert (flow.replay().error_class, flow.effects) == ("ConnectionError", [])


def test_a_failure_in_gather_lets_the_other_steps_finish_and_begins_no_more(flow: Flow) -> None:
    async def parent(ctx: Context) -> None:
        async def slow() -> None:
            flow.act("slow")
            await ended.wait()
            # These round trips outlast the handler.
            for name in "abcdef":
                await ctx.apatched(name)

        async def branch() -> None:
            await ctx.astep("slow", slow)
            await ctx.astep("next", flow.act, "next")

        ended = asyncio.Event()
        try:
            await asyncio.gather(ctx.astep("card", flow.act, "card"), branch())
        finally:
            flow.down.clear()
            ended.set()

    flow.down = {"card"}
    assert (flow.start(parent).state, flow.effects) == ("DEAD_LETTER", ["slow"])
    assert (flow.replay().state, sorted(flow.effects)) == ("SUCCEEDED", ["card", "next", "slow"])
