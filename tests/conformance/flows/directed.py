"""An outside world whose scripts and answers a test writes itself."""

import asyncio
import json
import uuid
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field

import pytest

from raftsched.client import Client, Execution, JobFailed, RetryPolicy
from tests.conformance.flows.scripts import Action, Question, interpreting, start_flow
from tests.conformance.programs.flows import POLICY
from tests.conformance.running import Program
from tests.waiting import DEADLINE_S, eventually

Answer = str | asyncio.Future[str]


def held(*questions: str) -> dict[str, list[Answer]]:
    """Returns first answers that the test gives later."""
    return {question: [asyncio.Future()] for question in questions}


@dataclass
class Flow:
    """One job. A test deploys other code by replacing its script."""

    client: Client
    name: str
    script: Sequence[Action]
    # By question, its next answers. After those, the answer is the question's id.
    answers: defaultdict[str, list[Answer]]
    job_id: int = 0
    asked: list[str] = field(default_factory=list)
    # By question, the idempotency key at each time that it was asked.
    keys: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    # By question, the latest answer for which it has had to wait.
    open: dict[str, asyncio.Future[str]] = field(default_factory=dict)

    async def notes(self) -> list[str]:
        return json.loads(await self.client.wait_result(self.job_id, DEADLINE_S))

    async def execution(self) -> Execution | None:
        execution_id = (await self.client.get(self.job_id, linearizable=True)).last_execution_id
        return await self.client.get_execution(execution_id) if execution_id else None

    async def dead_letter(self) -> Execution:
        with pytest.raises(JobFailed):
            await self.notes()
        return await self.execution()

    async def replay(self, from_entry: str = "") -> None:
        await self.client.replay([(await self.dead_letter()).id], from_entry=from_entry)

    async def has_asked(self, *questions: str) -> None:
        await eventually(lambda: set(questions) <= set(self.asked), f"the questions {questions}", every_s=0.02)

    async def answer_together(self, **answers: str) -> None:
        """Answers `held` questions once all have been asked, so that their steps are concurrent."""
        await self.has_asked(*answers)
        for question, answer in answers.items():
            self.open[question].set_result(answer)

    async def end_try(self, name: str, answer: str) -> None:
        """Answers a `held` step, and waits until the journal has that outcome."""

        async def has_ended() -> bool:
            return any(one.startswith((f"{name} DONE", f"{name} FAILED")) for one in await self.journal())

        await self.answer_together(**{name: answer})
        await eventually(has_ended, f"the outcome of {name}", every_s=0.05)

    async def waits_for(self, signal: str) -> Execution:
        """An empty name stands for children."""

        async def waiting() -> Execution | None:
            execution = await self.execution()
            return execution if execution and execution.waiting and execution.waiting.signal == signal else None

        return await eventually(waiting, f"a wait for {signal or 'children'}", every_s=0.1)

    async def signal(self, name: str) -> None:
        await self.client.signal(self.job_id, name, name)

    async def wake(self, signal: str, script: Sequence[Action] | None = None) -> None:
        """Sends the signal once the flow waits for it, after deploying any script."""
        await self.waits_for(signal)
        self.script = self.script if script is None else script
        await self.signal(signal)

    async def journal(self) -> list[str]:
        return [
            f"{entry.name or entry.type} {entry.outcome}{' handled' * entry.handled}"
            async for entry in self.client.journal((await self.execution()).id)
        ]


class World:
    """The flows of one queue."""

    def __init__(self, client: Client, node: str) -> None:
        self.client = client
        self._node = node
        self.queue = f"directed-{uuid.uuid4().hex}"
        self._flows: list[Flow] = []

    def worker(self, command: Sequence[str]) -> AbstractAsyncContextManager[Program]:
        return interpreting(command, self._node, self.queue, self._answer)

    def define(self, *script: Action, **answers: list[Answer]) -> Flow:
        """Returns a flow that another can spawn."""
        self._flows.append(Flow(self.client, str(len(self._flows)), script, defaultdict(list, answers)))
        return self._flows[-1]

    async def start(self, *script: Action, retry: RetryPolicy = POLICY, **answers: list[Answer]) -> Flow:
        flow = self.define(*script, **answers)
        flow.job_id = await start_flow(self.client, flow.name, self.queue, retry)
        return flow

    async def _answer(self, question: Question) -> str:
        flow = self._flows[int(question.flow)]
        flow.job_id = question.job_id
        if question.id == "script":
            return json.dumps(flow.script)
        flow.asked.append(question.id)
        flow.keys[question.id].append(question.key)
        answer = flow.answers[question.id].pop(0) if flow.answers[question.id] else question.id
        if isinstance(answer, str):
            return answer
        flow.open[question.id] = answer
        return await answer
