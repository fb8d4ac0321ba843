"""Interprets a plan as a flow, against an outside world that records the effects and checks the flow's past."""

import asyncio
import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from raftsched import App, ChildFailed, PermanentError, RetryPolicy, Suspended, WaitTimeout, current_context
from tests.unit.testing.restart_plans import Action, Guarded, Send, Signal, Sleep, Spawn, Step, Together

TRIES = 3
_POLICY = RetryPolicy(max_attempts=TRIES, initial_backoff=0.001, non_retryable_errors=[f"{__name__}.Declined"])


class Declined(Exception):
    pass


@dataclass
class Trial:
    """One execution of a plan, and what the outside world has seen of it."""

    plan: list[Action]
    # The run is killed at this point. The points lie before and after each request to the cluster.
    restart_at: int | None
    points: int = 0
    # By the name of the step, the child or the send. A step's effect is deduplicated by its idempotency key.
    effects: Counter[str] = field(default_factory=Counter)
    tries: Counter[str] = field(default_factory=Counter)
    # The number of all steps' tries, and by the name of a loose send, that number when it was first made.
    step_tries: int = 0
    tries_before: dict[str, int] = field(default_factory=dict)
    keys: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    # The steps that may or may not take effect, depending on which branch ends first.
    racing: set[str] = field(default_factory=set)
    # The steps that a compensation has undone.
    undone: set[str] = field(default_factory=set)
    # The longest list of outcomes on which the handler has acted.
    past: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)

    async def serve(self, step: Step, past: list[str], undoes: set[str]) -> None:
        name, key = step.name, current_context().idempotency_key
        if past[: len(self.past)] != self.past[: len(past)]:
            self.faults.append(f"{name} follows {past}, but an earlier effect has followed {self.past}")
        self.past = max(self.past, past, key=len)
        self.undone |= undoes
        self.tries[name] += 1
        self.step_tries += 1
        is_first = self.tries[name] == 1
        await asyncio.sleep(random.Random(f"{self.restart_at} {name} {self.tries[name]}").choice([0, 0, 0.002, 0.005]))
        if name in self.undone:
            self.faults.append(f"a try of {name} has overtaken its compensation")
        if step.fate == "declined":
            raise Declined
        if step.fate == "down" or (step.fate == "flaky" and is_first):
            raise ConnectionError
        self.keys[key].add(name)
        self.effects[name] = sum(name in names for names in self.keys.values())
        if len(self.keys[key]) > 1:
            self.faults.append(f"{self.keys[key]} share a key")


class Shop:
    """The application. `flow` takes the index of a trial."""

    def __init__(self) -> None:
        self.app, self.trials = App(), list[Trial]()

        @self.app.task(name="note")
        def note(trial: int, name: str, fails: bool = False) -> None:
            self.trials[trial].effects[name] += 1
            if fails:
                raise PermanentError

        @self.app.task(name="flow", retry=_POLICY)
        async def flow(trial: int) -> None:
            run = _Run(self, trial)
            try:
                await run.perform(self.trials[trial].plan)
            except Suspended:
                # The tasks of a killed worker do not live on.
                for task in run.tasks:
                    task.cancel()
                await asyncio.gather(*run.tasks, return_exceptions=True)
                raise

        self.note, self.flow = note, flow


class _Run:
    def __init__(self, shop: Shop, index: int) -> None:
        self._ctx, self._note, self._index, self._trial = current_context(), shop.note, index, shop.trials[index]
        self._past: list[str] = []
        # The steps that this run has called.
        self._called: list[str] = []
        self.tasks: list[asyncio.Task[Any]] = []

    async def perform(self, actions: list[Any]) -> None:
        for action in actions:
            match action:
                case Step():
                    await self._step(action, set())
                case Sleep(name):
                    await self._ctx.asleep(0.1, name=name)
                case Signal(name):
                    self._past.append(await self._ctx.await_(signal=name, timeout=1))
                case Spawn():
                    await self._ctx.aspawn(self._children(action), key=action.name)
                    await self._ctx.await_()
                case Send(name, "step"):
                    await self._ctx.astep(name, self._note.asend, self._index, name)
                case Send(name, way):
                    request_id = None if way == "loose" else f"{self._index}-{name}"
                    await self._note.using(request_id=request_id).asend(self._index, name)
                    # Like a step's function, a send is repeated if its run ends before the journal has a later entry.
                    tries = self._trial.step_tries
                    if way == "loose" and self._trial.tries_before.setdefault(name, tries) < tries:
                        self._trial.faults.append(f"{name} is sent again after a later step")
                case Together():
                    await self._together(action)
                case Guarded():
                    await self._guarded(action)

    async def _step(self, step: Step, undoes: set[str]) -> None:
        self._called.append(step.name)
        try:
            await self._ctx.astep(step.name, self._trial.serve, step, [*self._past], undoes)
        except (Declined, ConnectionError) as error:
            if step.name not in self._trial.racing:
                self._past.append(f"{step.name} {type(error).__name__}")
            raise
        if step.name not in self._trial.racing:
            self._past.append(step.name)

    def _children(self, spawn: Spawn) -> Iterator[Any]:
        yield self._note.prepare(self._index, f"{spawn.name} first")
        self._trial.tries[spawn.name] += 1
        if spawn.fate == "query is flaky" and self._trial.tries[spawn.name] == 1:
            raise ConnectionError
        yield self._note.prepare(self._index, f"{spawn.name} second", spawn.fate == "child fails")

    async def _guarded(self, guarded: Guarded) -> None:
        first = len(self._called)
        try:
            await self.perform(guarded.body)
        except* (Declined, ConnectionError, ChildFailed, WaitTimeout):
            await self._step(guarded.compensation, set(self._called[first:]))
            if guarded.raises_again:
                raise

    async def _together(self, together: Together) -> None:
        join = together.join
        if join != "all":
            self._trial.racing.update(step.name for steps in together.branches for step in steps)
        if join == "group":
            async with asyncio.TaskGroup() as group:
                for steps in together.branches:
                    group.create_task(self.perform(steps))
            return
        tasks = [asyncio.create_task(self.perform(steps)) for steps in together.branches]
        self.tasks += tasks
        if join == "gather":
            await asyncio.gather(*tasks)
        elif join in ("race", "cancel"):
            done, others = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            self._past.append(f"the winners {sorted(map(tasks.index, done))}")
            for task in others if join == "cancel" else ():
                task.cancel()
            await self._step(together.then, set())
        await asyncio.gather(*tasks, return_exceptions=True)
