"""A worker whose handler "scripted" interprets scripts. flows.go and flows.ts do the same.

The test plays the outside world. The worker prints each *question* as `NUMBER FLOW ID JOB_ID EXECUTION_ID KEY`, and
reads `NUMBER ANSWER` from stdin. FLOW is the job's payload, and KEY is the idempotency key at that place. Each run
first asks for the id "script", and gets a list of actions as JSON. It returns the strings that these have noted,
without empty ones. It serves the queue in QUEUE.

| "do" | Behaviour | Notes |
|---|---|---|
| ask | asks for its "id" | the answer |
| step | runs "body" and asks for its "id", in the step "name" | the answer |
| step, with "tries" | the same, with a retry policy of that many attempts and a first backoff of "ms" | the answer |
| step, with "heeds" | the same, but stops waiting for the answer when its context ends or its signal aborts | |
| notice | waits until the SDK says that the execution is cancelled | |
| watch | runs "body", and returns an error as soon as the context ends or the signal aborts | |
| sleep | sleeps for "ms", with any "name"; with "until", until the time that is "ms" from now | |
| dedup | asks for its "id", under the default deduplication key | |
| send | creates a job of the handler "name" in the default queue, with any request "id" | |
| spawn | spawns the flows in "names" under the key "name", with this run's handler | |
| wait | waits for children, with "fast" and "allow", or for the signals in "names"; "ms" is a timeout | the value |
| results, cancel | uses the latest spawn | the children's notes |
| cleanup | names the flow in "names" as the cleanup "name", with any delay "ms"; without one, withdraws it | |
| continue | continues as new with the flow "id", as a job of the handler "name" | |
| try | runs "body"; after a decline, a timeout, a failed child, or with "any" any error, runs "otherwise" | the error |
| undo | runs "body"; after any error, runs "otherwise" outside the `except` block, and raises the error | |
| if, patch | runs "body" if "name" is the last note, or a patch that applies; else "otherwise" | |
| parallel | runs the actions of "body" at once, and after all have ended, raises the first one's error | theirs |
| collect | the same, for actions that raise nothing | theirs, as they end |
| race | runs the actions of "body" at once, and raises the first error without waiting for the others | |

| Answer | Meaning |
|---|---|
| declined | raises an error of the application's own class, which the job's policy does not retry |
| down, snooze | fails or snoozes, and asks for an immediate retry, as with `RetryAfter(0)` |
| broken, refused | fails permanently, with that word |
| large | stands for the largest value that a step can store |
| huge | stands for a value that no step can store |
| run key | stands for the run's idempotency key |
| end | ends early, with the only note "ended early" |
| drain ANSWER | waits until the worker is draining, and then takes that answer |

Earlier releases run this file too, with the actions that they have.
"""

import asyncio
import itertools
import json
import os
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from datetime import UTC, datetime, timedelta

from raftsched.client import (
    ChildFailed,
    Client,
    Context,
    JobSpec,
    PermanentError,
    RetryAfter,
    RetryPolicy,
    Snooze,
    WaitTimeout,
    Worker,
)

# As JSON, the text has two more bytes.
SIZES = {"large": (1 << 20) - 2, "huge": (1 << 20) - 1}
HANDLER = "scripted"
# Go and TypeScript name their class app.Declined. The test kit imports this file, and a worker runs it.
POLICY = RetryPolicy(
    max_attempts=20, non_retryable_errors=("app.Declined", "__main__.Declined", f"{__name__}.Declined")
)
_MS = timedelta(milliseconds=1)
Ask = Callable[[str], Awaitable[str]]


class Declined(Exception):
    pass


class Ended(BaseException):
    pass


_CAUGHT = {Declined: "declined", WaitTimeout: "timeout", ChildFailed: "child failed"}


class Run:
    """One run of a script, or one of its parallel branches."""

    def __init__(self, context: Context, ask: Ask) -> None:
        self._context, self._ask = context, ask
        self._notes: list[str] = []

    async def answer(self, question: str) -> str | None:
        context = self._context
        place = f"{context.job_id} {context.execution_id} {context.idempotency_key}"
        answer = await self._ask(f"{context.payload.decode()} {question} {place}")
        if answer.startswith("drain "):
            await context.draining.await_()
        match answer := answer.removeprefix("drain "):
            case "declined":
                raise Declined(answer)
            case "down":
                raise RetryAfter(0)
            case "snooze":
                raise Snooze(0)
            case "broken" | "refused":
                raise PermanentError(answer)
            case "run key":
                return context.run_idempotency_key
            case "end":
                raise Ended
        return "x" * SIZES[answer] if answer in SIZES else answer

    async def run(self, script: list[dict]) -> list[str]:
        for action in script:
            await self._act(action)
        return self._notes

    def _note(self, *notes: str | None) -> None:
        self._notes += filter(None, notes)

    async def _act(self, action: dict) -> None:
        context, name = self._context, action.get("name", "")
        body, otherwise = action.get("body", []), action.get("otherwise", [])
        match action["do"]:
            case "ask":
                self._note(await self.answer(action["id"]))
            case "step" if "tries" in action:
                policy = RetryPolicy(max_attempts=action["tries"], initial_backoff=action["ms"] * _MS)
                self._note(await context.with_retry(policy).astep(name, self._work, body, action["id"]))
            case "cleanup":
                delay = {"delay": action["ms"] / 1000} if action["ms"] else {}
                jobs = [JobSpec(HANDLER, payload=flow, queue=context.queue, **delay) for flow in action["names"]]
                await context.aon_cancel(name, jobs[0] if jobs else None)
            case "continue":
                await context.acontinue_as_new(JobSpec(name, payload=action["id"]))
            case "sleep":
                await self._sleep(action)
            case "dedup":
                async with context.dedup() as claim:
                    if not claim.done:
                        await self.answer(action["id"])
            case "send":
                async with Client() as client:
                    await client.create(name, request_id=action["id"] or None)
            case "step":
                self._note(await context.astep(name, self._work, body, action["id"]))
            case "spawn":
                jobs = [JobSpec(HANDLER, payload=flow, queue=context.queue, retry=POLICY) for flow in action["names"]]
                self._children = await context.aspawn(jobs, key=name)
            case "wait":
                self._note(await self._wait(action))
            case "results":
                self._note(*[note async for notes in self._children.aresults() for note in notes])
            case "cancel":
                await self._children.acancel()
            case "try":
                await self._try(body, otherwise, (Exception,) if action.get("any") else (*_CAUGHT,))
            case "undo":
                await self._undo(body, otherwise)
            case "if" | "patch" as verb:
                holds = self._notes[-1] == name if verb == "if" else await context.apatched(name)
                await self.run(body if holds else otherwise)
            case "notice":
                await asyncio.to_thread(context.cancelled.wait)
            case "watch":
                await self.run(body)
            case "parallel":
                await self._in_parallel(body)
            case "collect":
                await asyncio.gather(*(self.run([one]) for one in body))
            case "race":
                await asyncio.gather(*(Run(context, self._ask).run([one]) for one in body))

    async def _work(self, body: list[dict], question: str) -> str | None:
        await Run(self._context, self._ask).run(body)
        return await self.answer(question)

    async def _sleep(self, action: dict) -> None:
        options = {"name": action["name"]} if action["name"] else {}
        if action["until"]:
            await self._context.asleep_until(datetime.now(UTC) + action["ms"] * _MS, **options)
        else:
            await self._context.asleep(action["ms"] * _MS, **options)

    async def _undo(self, body: list[dict], otherwise: list[dict]) -> None:
        (outcome,) = await asyncio.gather(self.run(body), return_exceptions=True)
        if isinstance(outcome, BaseException):
            await self.run(otherwise)
            raise outcome

    async def _wait(self, action: dict) -> str | None:
        names, options = action.get("names", [None]), {"timeout": action["ms"] * _MS if "ms" in action else None}
        if len(names) > 1:
            return "=".join(await self._context.await_any(*names, **options))
        if action.get("allow"):
            options["allow_failures"] = True
        return await self._context.await_(signal=names[0], fail_fast=action.get("fast", False), **options)

    async def _try(self, body: list[dict], otherwise: list[dict], caught: tuple[type[Exception], ...]) -> None:
        try:
            await self.run(body)
        except caught as error:
            self._note(_CAUGHT.get(type(error), "caught"))
            await self.run(otherwise)

    async def _in_parallel(self, actions: list[dict]) -> None:
        branches = (Run(self._context, self._ask).run([action]) for action in actions)
        for outcome in await asyncio.gather(*branches, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            self._note(*outcome)


def worker(queue: str, ask: Ask) -> Worker:
    app = Worker(queues=[queue], concurrency=1_000, grace=600)

    @app.handler(HANDLER)
    async def interpret(context: Context) -> list[str]:
        run = Run(context, ask)
        try:
            return await run.run(json.loads(await run.answer("script")))
        except Ended:
            return context.end_early(["ended early"])

    return app


def main() -> None:
    numbers, waiting = itertools.count(), dict[int, Future[str]]()

    async def ask(question: str) -> str:
        answer = waiting[number := next(numbers)] = Future()
        os.write(sys.stdout.fileno(), f"{number} {question}\n".encode())
        return await asyncio.wrap_future(answer)

    def read_answers() -> None:
        # The interpreter could not close `sys.stdin` at its exit while this thread reads it.
        for line in os.fdopen(os.dup(sys.stdin.fileno())):
            number, _, text = line.removesuffix("\n").partition(" ")
            if (answer := waiting.pop(int(number))).set_running_or_notify_cancel():
                answer.set_result(text)

    threading.Thread(target=read_answers, daemon=True).start()
    worker(os.environ["QUEUE"], ask).run()


if __name__ == "__main__":
    main()
