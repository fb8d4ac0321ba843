"""Runs the trials of many seeds together, on a real node or in the test kit."""

import asyncio
import contextlib
import random
import uuid
from collections.abc import Iterable, Iterator, Sequence
from typing import Any
from unittest import mock

import pytest

from raftsched.client import Client, JobState, RaftschedError
from raftsched.client.flows.run import Run
from raftsched.client.messages.task_payloads import known_tasks
from raftsched.client.transport import stand_in
from raftsched.testing import LocalCluster
from raftsched.v1.child_pb2 import CheckWaitRequest
from tests.conformance.flows.lossy_node import lossy_node
from tests.conformance.flows.scripts import Question, drain, interpreting
from tests.conformance.flows.trials import Trial
from tests.conformance.programs import flows
from tests.waiting import DEADLINE_S, DeadlinePassed, eventually

# Together, these seeds have every action and option, and failures of both steps and children.
SEEDS = range(13, 17)
_SOAK_SEEDS = [range(first, first + 15) for first in range(100, 160, 15)]
each_batch = pytest.mark.parametrize(
    "seeds",
    [SEEDS, *(pytest.param(one, marks=pytest.mark.soak) for one in _SOAK_SEEDS)],
    ids=lambda seeds: f"{seeds[0]}..{seeds[-1]}",
)
# A trial in the test kit needs a round for each replay and each awaited signal.
_MOST_ROUNDS = 100


class Batch:
    """Two trials for each seed, of which one is disturbed. They share a queue."""

    def __init__(self, client: Client, seeds: Iterable[int]) -> None:
        self.queue = f"generated-{uuid.uuid4().hex}"
        self.trials = [Trial(client, seed, is_disturbed=one) for seed in seeds for one in (False, True)]
        self._by_name = {trial.name: trial for trial in self.trials}

    async def answer(self, question: Question) -> str:
        return await self._by_name[question.flow.partition("/")[0]].answer(question)

    def loses(self, wait: CheckWaitRequest) -> bool:
        return any(trial.loses(wait) for trial in self.trials)

    def report(self) -> str:
        return "\n".join(filter(None, (trial.report() for trial in self.trials)))

    async def run_until_quiet(self) -> None:
        """Returns when each trial has ended or is interrupted."""

        async def is_quiet() -> bool:
            busy = [trial for trial in self.trials if trial.result is None and not trial.is_interrupted]
            await asyncio.gather(*(trial.end_waits() for trial in busy))
            return not busy

        try:
            await eventually(is_quiet, "the trials have ended or are interrupted", deadline_s=180, every_s=0.25)
        except DeadlinePassed as error:
            error.add_note(self.report())
            raise


async def run_on_node(command: Sequence[str], node: str, seeds: range) -> Batch:
    """Runs three workers in turn. One of the first two is killed, and the other is drained for the patched version."""

    async def follow(trial: Trial) -> None:
        await trial.start(batch.queue)
        while trial.result is None:
            await trial.collect()

    async with Client([node], timeout_s=DEADLINE_S) as client, asyncio.TaskGroup() as group:
        batch = Batch(client, seeds)
        for trial in batch.trials:
            group.create_task(follow(trial))
        for ending in ("kill", "deploy", "") if seeds[0] % 2 else ("deploy", "kill", ""):
            deploying = asyncio.Event()
            for trial in batch.trials:
                trial.interrupt_later(deploying.wait if ending else None)
            async with (
                lossy_node(node, batch.loses) as address,
                interpreting(command, address, batch.queue, batch.answer) as worker,
            ):
                await batch.run_until_quiet()
                if ending == "deploy":
                    deploying.set()
                    await drain(worker)
            for trial in batch.trials:
                trial.has_old_code &= ending != "deploy"
                if ending == "kill" and trial.result is None:
                    trial.note_kill()
    return batch


async def run_in_test_kit(seeds: range) -> Batch:
    """The test kit has deployments, but no kills."""

    async def run(trial: Trial) -> None:
        async def deploy() -> None:
            cluster.drain()

        trial.interrupt_later(deploy)
        await trial.start(batch.queue)
        for _ in range(_MOST_ROUNDS):
            await cluster.aadvance(1)
            await trial.end_waits()
            if (await client.get(trial.job_id)).state in (JobState.SUCCEEDED, JobState.DEAD_LETTER):
                await trial.collect()
            if trial.result is not None:
                return

    async def ask(text: str) -> str:
        if (question := Question.parse(text)).id == "script":
            for trial in batch.trials:
                trial.has_old_code &= not trial.is_interrupted
        return await batch.answer(question)

    # A result's type is found by its handler's name, and earlier tests may have defined tasks with the same names.
    with mock.patch.dict(known_tasks, clear=True), LocalCluster(raise_errors=False) as cluster:
        async with Client() as client:
            batch = Batch(client, seeds)
            cluster.add_worker(flows.worker(batch.queue, ask))
            with _real_clock(random.Random(seeds[0])), _losing_waits(batch):
                for one in batch.trials:
                    await run(one)
    return batch


def _real_clock(rng: random.Random) -> contextlib.AbstractContextManager[object]:
    """Gives the worker a clock that has fractions of a millisecond, and moves between any two readings."""
    cluster, ahead_ms = stand_in.current, 0.0

    def now_ms() -> float:
        nonlocal ahead_ms
        ahead_ms += rng.random()
        return cluster.now_ms() + ahead_ms

    return mock.patch.object(stand_in, "current", cluster._replace(now_ms=now_ms))


@contextlib.contextmanager
def _losing_waits(batch: Batch) -> Iterator[None]:
    """Does in the test kit what `lossy_node` does for a real node."""
    ask = Run.ask

    async def lossy_ask(run: Run, calls: Any, request: Any) -> Any:
        if isinstance(request, CheckWaitRequest) and batch.loses(request):
            raise RaftschedError("the wait is lost")
        return await ask(run, calls, request)

    with mock.patch.object(Run, "ask", lossy_ask):
        yield
