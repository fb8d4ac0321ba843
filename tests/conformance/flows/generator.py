"""Generates a tree of flows from a seed, together with the notes and effects that each flow must have.

The generator chooses every outcome as it writes a script, so it needs no interpreter. A flow's *stage* is the number of
steps, spawns, waits and cancels that it has begun. Concurrent steps count once, and the steps of a patch do not count.
"""

import itertools
import random
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.conformance.flows.scripts import CANCEL, RESULTS, Action, ask, block, sleep, spawn, step, wait

_MAX_DEPTH = 2
# A step's pause outlasts the test, which ends it as an operator would.
_PAUSE_MS = 600_000


@dataclass
class Place:
    """A question on a flow's path: either a step, or a point between two calls."""

    stage: int
    is_step: bool = False
    answer: str = ""
    # For a step that fails: the flow that handles the failure, and the stage at which that flow gets it.
    handled_by: "tuple[Flow, int] | None" = None
    # For a step whose first try fails, and is followed by a long pause.
    pauses: bool = False
    # The remaining fields are for a point. After a failed step or wait, a snooze here may be refused (J11).
    follows_failure: bool = False
    is_before_wait: bool = False
    # The signal that is sent here, and the one that is sent once the following wait has suspended the flow.
    early_signal: str = ""
    awaited_signal: str = ""
    # The flow ends early here once this signal has been sent.
    ends_after: str = ""


class Patch(NamedTuple):
    """The questions before, in and after a patch. `old` is empty if the patch only adds a step."""

    before: str
    new: str
    old: str
    after: str


@dataclass(eq=False)
class Flow:
    name: str
    # Whether it may become a dead letter by accident, which is so if no ancestor would catch that.
    may_break: bool
    script: list[Action] = field(default_factory=list)
    places: dict[str, Place] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    patches: list[Patch] = field(default_factory=list)
    # The signals that would have changed a wait's outcome, with that wait's stage. Each is sent when it is too late.
    late_signals: dict[str, int] = field(default_factory=dict)


def generate(seed: int, name: str) -> dict[str, Flow]:
    """Returns the flows by name. The root has the given name, and the names of the others begin with it and a slash."""
    flows: dict[str, Flow] = {}
    _Writer(random.Random(seed), flows, Flow(name, may_break=True), depth=0).write_root()
    return flows


def unpatched(script: list[Action]) -> list[Action]:
    """Returns the script's version from before its patches."""
    old = []
    for action in script:
        if action["do"] == "patch":
            old += action["otherwise"]
        else:
            old.append(action | {part: unpatched(action[part]) for part in ("body", "otherwise") if part in action})
    return old


class _Writer:
    """Writes one flow. Its methods must be called in the order in which their actions run."""

    def __init__(self, rng: random.Random, flows: dict[str, Flow], flow: Flow, *, depth: int) -> None:
        self._rng, self._flows, self._depth = rng, flows, depth
        self.flow = flows[flow.name] = flow
        self._numbers = itertools.count(1)
        self._stage = 0

    def write_root(self) -> None:
        flow = self.flow
        flow.script = [self._point(ends_after="withdrawn"), *self._parts(self._rng.randint(3, 5))]
        ends_early = self._rng.random() < 0.2
        flow.script += self._timed_calls()
        if ends_early:
            flow.script += [*self._wait(wait("withdrawn"), awaited_signal="withdrawn"), step("wrong")]
            flow.notes = ["ended early"]
        flow.script.append(self._point())

    def _parts(self, count: int) -> list[Action]:
        simple = (self._success, self._success, self._signal, self._patch, self._concurrent_steps, self._repeated_step)
        nesting = (self._decline, self._branch, self._timeout, self._children, self._failed_child, self._stuck_child)
        choices = simple + nesting if self._depth < _MAX_DEPTH else simple
        self._depth += 1
        actions = [action for _ in range(count) for action in self._rng.choice(choices)()]
        self._depth -= 1
        return actions

    # --- single calls ---

    def _name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    def _point(self, **fields: object) -> Action:
        name = self._name("point")
        fields["follows_failure"] = not {"declined", "timeout", "child failed"}.isdisjoint(self.flow.notes)
        self.flow.places[name] = Place(self._stage, **fields)
        return ask(name)

    def _next_stage(self, **fields: object) -> Action:
        """Returns the point before a call."""
        point = self._point(**fields)
        self._stage += 1
        return point

    def _step(self, answer: str | None = None, name: str = "") -> Action:
        question = self._name("step")
        answer = f"{question}!" if answer is None else answer
        place = self.flow.places[question] = Place(self._stage, is_step=True, answer=answer)
        self.flow.notes += filter(None, [answer])
        if answer == "declined":
            place.handled_by = self.flow, self._stage
        return step(name or question, question)

    def _wait(self, action: Action, **fields: object) -> list[Action]:
        return [self._next_stage(is_before_wait=True, **fields), action]

    def _child(self, *, may_break: bool = False) -> "_Writer":
        flow = Flow(f"{self.flow.name}/{self._name('child')}", may_break=may_break and self.flow.may_break)
        return _Writer(self._rng, self._flows, flow, depth=self._depth)

    def _good_child(self, *, may_break: bool) -> Flow:
        child = self._child(may_break=may_break)
        child.flow.script = child._parts(1) if self._rng.random() < 0.3 else child._success()
        return child.flow

    def _bad_child(self) -> Flow:
        """Returns a child for a spawn that is the next call, and that is followed by its wait."""
        child = self._child()
        child.flow.script = [action := child._step("refused")]
        child.flow.places[action["id"]].handled_by = self.flow, self._stage + 2
        return child.flow

    def _spawn(self, *children: Flow) -> list[Action]:
        return [self._next_stage(), spawn(self._name("spawn"), *(child.name for child in children))]

    def _fallback(self) -> list[Action]:
        return self._parts(self._rng.randint(0, 1))

    # --- parts ---

    def _success(self) -> list[Action]:
        return [self._next_stage(), self._step()]

    def _timed_calls(self) -> list[Action]:
        """Like the durations that programs compute from a clock, these are no whole milliseconds."""
        actions = [self._next_stage(), self._step() | {"tries": 20, "ms": _PAUSE_MS + self._rng.random()}]
        self.flow.places[actions[-1]["id"]].pauses = True
        for until in (False, True):
            actions += self._wait(sleep(self._rng.uniform(1, 20), until=until))
        return actions + self._timeout()

    def _decline(self) -> list[Action]:
        return [self._next_stage(), block("try", self._step("declined"), step("wrong"), otherwise=self._fallback())]

    def _repeated_step(self) -> list[Action]:
        name, actions = self._name("again"), []
        for answer in [*["declined"] * self._rng.randint(1, 2), self._rng.choice((None, None, "declined"))]:
            actions += [self._next_stage(), block("try", self._step(answer, name))]
        return actions

    def _concurrent_steps(self) -> list[Action]:
        answers = self._rng.choices((None, None, "declined"), k=self._rng.randint(2, 3))
        return [self._next_stage(), block("parallel", *(block("try", self._step(answer)) for answer in answers))]

    def _branch(self) -> list[Action]:
        source = self._rng.choice((self._success, self._signal, self._repeated_step))()
        value, taken = self.flow.notes[-1], self._parts(1)
        if self._rng.random() < 0.5:
            return [*source, block("if", *taken, name=value, otherwise=[step("wrong")])]
        return [*source, block("if", step("wrong"), name="another value", otherwise=taken)]

    def _patch(self) -> list[Action]:
        before, new, old = self._point(), self._step(""), [self._step("") for _ in range(self._rng.randint(0, 1))]
        after = self._success()
        self.flow.patches.append(Patch(before["id"], new["id"], old[0]["id"] if old else "", after[-1]["id"]))
        return [before, block("patch", new, name=self._name("patch"), otherwise=old), *after]

    def _signals(self) -> list[str]:
        return [self._name("signal") for _ in range(self._rng.randint(1, 2))]

    def _signal(self) -> list[Action]:
        *others, sent = names = self._signals()
        actions = self._wait(wait(*names), **{self._rng.choice(("early_signal", "awaited_signal")): sent})
        self.flow.late_signals |= dict.fromkeys(others, self._stage)
        self.flow.notes.append(f"{sent}={sent}!" if others else f"{sent}!")
        return actions

    def _timeout(self) -> list[Action]:
        actions = self._wait(wait(*(names := self._signals()), ms=1.25))
        self.flow.late_signals[names[-1]] = self._stage
        self.flow.notes.append("timeout")
        return [block("try", *actions, step("wrong"), otherwise=self._fallback())]

    def _children(self) -> list[Action]:
        children = [self._good_child(may_break=True) for _ in range(self._rng.choice((0, 1, 2, 2)))]
        actions = self._spawn(*children) + self._rng.choice((list, self._success, self._signal, self._repeated_step))()
        actions += self._wait(wait(fast=self._rng.random() < 0.3, allow=self._rng.random() < 0.3))
        self.flow.notes += [note for child in children for note in child.notes]
        return [*actions, self._point(), RESULTS]

    def _failed_child(self) -> list[Action]:
        children = [self._good_child(may_break=False) for _ in range(self._rng.randint(0, 1))]
        actions = self._spawn(*children, self._bad_child())
        actions += self._wait(wait(allow=self._rng.random() < 0.3))
        self.flow.notes.append("child failed")
        return [block("try", *actions, RESULTS, step("wrong"), otherwise=self._fallback())]

    def _stuck_child(self) -> list[Action]:
        """A child never ends, and is cancelled after its sibling's failure or a timeout."""
        stuck, fails = self._child().flow, self._rng.random() < 0.5
        stuck.script = [wait("never")]
        actions = self._spawn(stuck, self._bad_child()) if fails else self._spawn(stuck)
        actions += self._wait(wait(fast=True) if fails else wait(ms=0.25))
        self.flow.notes.append("child failed" if fails else "timeout")
        return [block("try", *actions, RESULTS, otherwise=[self._next_stage(), CANCEL, *self._fallback()])]
