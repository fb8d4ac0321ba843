"""Children, waits, signals and steps against a real node. The handler `flow` runs each scenario's script."""

import asyncio
import itertools
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from raftsched.client import Client, Execution, Job, JobFailed, RetryPolicy
from tests.conformance.rules import rule
from tests.conformance.running import Program, running
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster

Action = dict[str, Any]
_numbers = itertools.count()


def do(action: str, name: str = "", **options: object) -> Action:
    return {"do": action, "name": name, **options}


def spawn(key: str, *children: Action, **options: object) -> Action:
    return do("spawn", key, each=children, **options)


def notes(*names: str) -> list[Action]:
    return [do("note", name) for name in names]


WAIT, RESULTS, FAIL, NEVER = do("wait"), do("results"), do("fail"), do("signal", "never")


@dataclass
class Flows:
    """A worker with one slot, so a child runs only if its parent has given the slot up."""

    client: Client
    worker: Program
    queue: str

    async def start(self, *script: Action) -> Job:
        return await self.client.create("flow", payload={"script": script}, queue=self.queue)

    async def notes_of(self, job: Job | int) -> list[str]:
        return json.loads(await self.client.wait_result(job, DEADLINE_S))

    async def run(self, *script: Action) -> list[str]:
        return await self.notes_of(await self.start(*script))

    async def execution(self, job: Job) -> Execution | None:
        execution_id = (await self.client.get(job.id)).last_execution_id
        return await self.client.get_execution(execution_id) if execution_id else None

    async def dead_letter(self, *script: Action) -> Execution:
        job = await self.start(*script)
        with pytest.raises(JobFailed):
            await self.notes_of(job)
        execution = await self.execution(job)
        assert execution.attempt == 1, "the failure is permanent"
        return execution

    async def suspended(self, job: Job, signal: str) -> None:
        async def waits() -> bool:
            execution = await self.execution(job)
            return bool(execution and execution.waiting and execution.waiting.signal == signal)

        await eventually(waits, f"a wait for {signal}")

    async def effects(self) -> list[str]:
        """Stops the worker, and returns the names of the lists that it has read and of the steps that it has run."""
        self.worker.process.terminate()
        assert await self.worker.exit_code() == 0
        return [line.removeprefix("effect ") for line in self.worker.lines if line.startswith("effect")]


@pytest.fixture
async def flows(worker: list[str], node: str) -> AsyncIterator[Flows]:
    queue = f"flows-{next(_numbers)}"
    async with Client([node], timeout_s=DEADLINE_S) as client, running(worker, [node], QUEUE=queue, SLOTS="1") as one:
        yield Flows(client, one, queue)


@rule("W37", "W39", "W41")
async def test_stages_spawn_once_and_see_the_same_outcomes_in_every_run(flows: Flows) -> None:
    large = spawn("large", *notes(*"abcdef"), pad=200_000)
    stages = [large, do("retry"), WAIT, RESULTS, spawn("empty"), WAIT, RESULTS]
    assert await flows.run(*stages) == ["6", *"abcdef", "0"]

    # The first stage's failure does not end the second wait.
    fail_fast = do("wait", fast=True, catch=True)
    first = [spawn("first", *notes("a"), FAIL), do("wait", catch=True), do("failed"), do("results", catch=True)]
    second = [spawn("second", *notes("b")), do("wait", fast=True), RESULTS]
    assert await flows.run(*first, *second) == ["2", "child failed", "1 declined", "a", "child failed", "1", "b"]
    assert await flows.run(spawn("first", FAIL), fail_fast, *second) == ["1", "child failed", "1", "b"]

    # A wait does not cover the spawns that follow it, even in a later run.
    fast = [WAIT, spawn("fast", NEVER, FAIL), fail_fast, do("failed"), do("cancel")]
    assert await flows.run(*fast) == ["2", "child failed", "1 declined"]
    assert await flows.effects() == ["large", "empty", *["first", "second"] * 2, "fast"]


@rule("W37", "J4")
async def test_a_broken_list_of_jobs_ends_the_run_and_leaves_no_children(flows: Flows) -> None:
    # The upload breaks after a page, since six such children exceed one.
    script = [spawn("large", *[FAIL] * 6, pad=200_000, breaks=True, catch=True), do("step", "fallback")]
    retry = RetryPolicy(max_attempts=2, initial_backoff=0)
    job = await flows.client.create("flow", payload={"script": script}, queue=flows.queue, retry=retry)
    with pytest.raises(JobFailed, match="the list has broken"):
        await flows.notes_of(job)

    mended = [spawn("large", *notes(*"abcdef"), pad=200_000), WAIT, RESULTS]
    await flows.client.update(job.id, payload={"script": mended})
    await flows.client.replay([(await flows.execution(job)).id], keep_journal=True)
    assert await flows.notes_of(job) == ["6", *"abcdef"]
    assert await flows.effects() == ["large"] * 3


@rule("W37", "W41")
@pytest.mark.soak
async def test_results_keep_their_order_over_several_pages(flows: Flows) -> None:
    names = [str(number) for number in range(2_001)]
    assert await flows.run(spawn("many", *notes(*names)), WAIT, RESULTS) == ["2001", *names]


@rule("W38", "W41", "W43")
async def test_mistakes_and_uncaught_outcomes_fail_permanently_and_reach_an_error_step(flows: Flows) -> None:
    mistakes = [
        ("key", [spawn("twice"), spawn("twice")]),
        ("name", [do("step", "twice"), do("step", "twice")]),
        ("step", [do("step", "outer", each=[spawn("inner")])]),
        ("step", [do("step", "outer", each=[NEVER])]),
        ("200", [spawn("k" * 201)]),
        ("unfinished", [spawn("early", NEVER), RESULTS]),
    ]
    letters = await asyncio.gather(*(flows.dead_letter(*script) for _, script in mistakes))
    for (word, _), letter in zip(mistakes, letters, strict=True):
        assert word in letter.error.splitlines()[0]
    failed = await flows.dead_letter(spawn("", FAIL), WAIT, RESULTS)
    assert (failed.error_class, "declined" in failed.error) == ("raftsched.ChildFailed", True)
    assert (await flows.dead_letter(NEVER | {"ms": 1})).error_class == "raftsched.WaitTimeout"

    [step] = await flows.run(do("workflow", each=[FAIL, do("upstreams")]))
    assert await flows.notes_of(int(step)) == ["first declined"]


@rule("C16", "W39", "W40", "W42")
async def test_a_swallowed_wait_still_suspends_and_steps_and_timeouts_are_remembered(flows: Flows) -> None:
    paid = do("signal", "paid", catch=True)
    after = [do("step", "after", catch=True), spawn("late", catch=True), do("signal", "early", catch=True)]
    job = await flows.start(do("step", "before"), paid | {"ms": 1}, do("step", "remind"), paid, *after)
    await flows.run(do("send", "early", job=str(job.id)))
    await eventually(lambda: "effect remind" in flows.worker.lines, "the timeout")
    await flows.suspended(job, "paid")
    await flows.run(do("step", "pay"), do("send", "paid", job=str(job.id)))
    assert await flows.notes_of(job) == ["before", "timeout", "remind", "paid!", "after", "0", "early!"]
    assert (await flows.execution(job)).attempt == 1

    # An error after the wait is ignored, and so is a cleanup that would cancel the children.
    job = await flows.start(spawn("kept", NEVER), paid, do("cancel", catch=True), FAIL)
    await flows.suspended(job, "paid")
    assert (await flows.execution(job)).children.unfinished == 1

    job = await flows.start(do("drain"), paid)
    await eventually(lambda: "effect drain" in flows.worker.lines, "the handler")
    assert await flows.effects() == ["before", "remind", "pay", "after", "late", "kept", "drain"]
    await flows.suspended(job, "paid")
    assert "fail" not in flows.worker.log()


@rule("W39", "W42")
@pytest.mark.soak
async def test_each_language_continues_the_flow_of_another(programs: dict[str, list[str]], node: str) -> None:
    script, expected = [], []
    for name in programs:
        script += [do("step", name), spawn(name, *notes("child")), WAIT, RESULTS, do("signal", name)]
        expected += [name, "1", "child", "sent"]
    async with Client([node], timeout_s=DEADLINE_S) as client:
        job = await client.create("flow", payload={"script": script}, queue="relay")
        for name, command in programs.items():
            async with running([*command, "worker"], [node], QUEUE="relay") as worker:
                flows = Flows(client, worker, "relay")
                await flows.suspended(job, name)
                assert await flows.effects() == [name, name]
            await client.signal(job.id, name, "sent")
        async with running([*programs["python"], "worker"], [node], QUEUE="relay"):
            assert await flows.notes_of(job) == expected
