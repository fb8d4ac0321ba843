"""Generates the plan of a flow from a seed."""

import itertools
import random
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Step:
    name: str
    # A flaky step fails once, a declined one permanently, and one that is down at every try.
    fate: Literal["works", "flaky", "declined", "down"]


@dataclass(frozen=True)
class Sleep:
    name: str


@dataclass(frozen=True)
class Signal:
    name: str
    arrives: bool


@dataclass(frozen=True)
class Spawn:
    name: str
    fate: Literal["works", "child fails", "query is flaky"]


@dataclass(frozen=True)
class Send:
    name: str
    way: Literal["step", "request id", "loose"]


@dataclass(frozen=True)
class Together:
    """Branches that run concurrently, each with its steps in turn."""

    # "all" waits for every branch. "race" calls `then` after the first, and only "cancel" does not
    # wait for the others afterwards. "gather" and "group" raise the first error.
    join: Literal["all", "race", "cancel", "gather", "group"]
    branches: list[list[Step]]
    then: Step


@dataclass(frozen=True)
class Guarded:
    body: list["Action"]
    compensation: Step
    raises_again: bool


Action = Step | Sleep | Signal | Spawn | Send | Together | Guarded


class Planner:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._names = (f"n{number}" for number in itertools.count())

    def plan(self) -> list[Action]:
        """Every plan ends with a later run, and an effect that shows the past which that run has seen."""
        return [*(self._action(2) for _ in range(3)), Sleep("last"), Step("last", "works")]

    def _action(self, depth: int) -> Action:
        choice, name = self._random.choice, next(self._names)
        may_fail = depth < 2
        match choice(["step", "sleep", "signal", "spawn", "send", "together", "together", *["guarded"] * 2 * depth]):
            case "step":
                return self._step(may_fail)
            case "sleep":
                return Sleep(choice(["", name]))
            case "signal":
                return Signal(name, choice([True, not may_fail]))
            case "spawn":
                return Spawn(name, choice(["works", "query is flaky", "child fails" if may_fail else "works"]))
            case "send":
                return Send(name, choice(["step", "step", "request id", "request id", "loose"]))
            case "together":
                raising = ["gather", "group"] * 2 if may_fail else []
                join = choice(["all", "all", "race", "cancel", *raising])
                # After a first error that does not end the other branches, their further steps would be a race too.
                lengths = [1] if join == "gather" else [1, 1, 2]
                branches = [[self._step(True) for _ in range(choice(lengths))] for _ in range(choice([2, 3]))]
                return Together(join, branches, Step(name, "works"))
        body = [self._action(depth - 1) for _ in range(choice([1, 2]))]
        return Guarded(body, self._step(False), self._random.random() < 0.2)

    def _step(self, may_fail: bool) -> Step:
        fates = ["works", "works", "flaky", *(["declined", "down"] if may_fail else [])]
        return Step(next(self._names), self._random.choice(fates))
