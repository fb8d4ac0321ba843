"""Builds the actions of a script, and connects an interpreter to the test that answers its questions."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, NamedTuple

from raftsched.client import Client, RetryPolicy
from tests.conformance.programs.flows import HANDLER, POLICY
from tests.conformance.running import Program, running

Action = dict[str, Any]

RESULTS: Action = {"do": "results"}
CANCEL: Action = {"do": "cancel"}


def ask(question: str) -> Action:
    return {"do": "ask", "id": question}


def step(name: str, question: str = "") -> Action:
    return {"do": "step", "name": name, "id": question or name}


def retried(name: str, tries: int, ms: float = 0) -> Action:
    return step(name) | {"tries": tries, "ms": ms}


def sleep(ms: float, *, until: bool = False, name: str = "") -> Action:
    return {"do": "sleep", "ms": ms, "until": until, "name": name}


def send(handler: str, request_id: str = "") -> Action:
    return {"do": "send", "name": handler, "id": request_id}


def spawn(key: str, *flows: str) -> Action:
    return {"do": "spawn", "name": key, "names": flows}


def on_cancel(name: str, flow: str | None, delay_ms: int = 0) -> Action:
    return {"do": "cleanup", "name": name, "names": [flow] if flow else [], "ms": delay_ms}


def continue_as(flow: str, handler: str = HANDLER) -> Action:
    return {"do": "continue", "name": handler, "id": flow}


def wait(*signals: str, **options: float) -> Action:
    return {"do": "wait", **({"names": signals} if signals else {}), **options}


def block(verb: str, *body: Action, otherwise: Sequence[Action] = (), **options: object) -> Action:
    return {"do": verb, "body": body, "otherwise": otherwise, **options}


def together(*names: str) -> Action:
    return block("parallel", *map(step, names))


def inside(name: str, *body: Action) -> Action:
    return step(name) | {"body": body}


class Question(NamedTuple):
    flow: str
    id: str
    job_id: int
    execution_id: int
    key: str

    @classmethod
    def parse(cls, text: str) -> "Question":
        flow, question, job_id, execution_id, key = text.split()
        return cls(flow, question, int(job_id), int(execution_id), key)


async def start_flow(client: Client, flow: str, queue: str, retry: RetryPolicy = POLICY) -> int:
    return (await client.create(HANDLER, payload=flow, queue=queue, retry=retry)).id


@contextlib.asynccontextmanager
async def interpreting(
    command: Sequence[str], node: str, queue: str, answer: Callable[[Question], Awaitable[str]]
) -> AsyncIterator[Program]:
    """Runs an interpreter. At the exit, it is killed if it still runs, and its open questions are dropped."""
    replies: list[asyncio.Task[None]] = []

    async def reply(line: str) -> None:
        number, _, question = line.partition(" ")
        text = await answer(Question.parse(question))
        program.process.stdin.write(f"{number} {text}\n".encode())

    async with asyncio.TaskGroup() as group, running(command, [node], QUEUE=queue) as program:
        program.on_line = lambda line: replies.append(group.create_task(reply(line)))
        try:
            yield program
        finally:
            program.on_line = lambda _line: None
            for one in replies:
                one.cancel()


async def drain(program: Program) -> None:
    program.process.terminate()
    assert await program.exit_code() == 0
