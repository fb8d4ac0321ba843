"""Plays the outside world for one generated tree of flows: answers its questions, disturbs it, and checks its effects.

A step that must fail does so only until its failure is certainly handled. If it runs after that, it succeeds, and that
is an effect too many.
"""

import asyncio
import json
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field, replace

from raftsched.client import Client, JobFailed
from raftsched.v1.child_pb2 import CheckWaitRequest
from tests.conformance.flows.generator import Flow, Place, generate, unpatched
from tests.conformance.flows.scripts import Question, start_flow
from tests.conformance.programs.flows import POLICY

# In one stage of one flow.
_MOST_ACCIDENTS = 2
_PAUSE_SIGNAL = "raftsched.sleep/"


@dataclass
class _Progress:
    """What the world has seen of one flow."""

    effects: Counter[str] = field(default_factory=Counter)
    # By question of a step, the idempotency keys that it has had.
    keys: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    # The highest stage that a run has certainly begun. The failures of lower stages are handled.
    stage: int = 0
    # The number of accidents, by the value that `stage` had.
    accidents: Counter[int] = field(default_factory=Counter)
    signals: set[str] = field(default_factory=set)
    asked_by_old_code: set[str] = field(default_factory=set)
    # The steps that were in progress at a kill.
    killed: set[str] = field(default_factory=set)
    # For the latest run: its last question, its steps since the last point, and whether it was disturbed.
    last: Place | None = None
    in_progress: set[str] = field(default_factory=set)
    is_disturbed: bool = False


class Trial:
    """One job for the seed's root flow. A disturbed trial has accidents, and begins with the unpatched scripts."""

    def __init__(self, client: Client, seed: int, *, is_disturbed: bool) -> None:
        self.name = f"{seed}-{'disturbed' if is_disturbed else 'undisturbed'}"
        self.job_id = 0
        # The root's notes, or the error of a dead letter that no accident explains.
        self.result: list[str] | str | None = None
        self.is_disturbed = self.has_old_code = is_disturbed
        self.is_interrupted = False
        self.accidents: Counter[str] = Counter()
        self._client, self._rng = client, random.Random(self.name)
        self._flows = generate(seed, self.name)
        self._progress = {name: _Progress() for name in self._flows}
        self._place_count = sum(len(flow.places) for flow in self._flows.values())
        self._awaited: dict[tuple[str, str], Question] = {}
        # The root's step whose failed try is followed by a long pause, until that pause has been ended.
        self._pausing: Question | None = None
        self._has_paused = False
        self._replays = 0
        # The number of further questions until `_interrupt` is called.
        self._countdown = 0
        self._interrupt: Callable[[], Awaitable[object]] | None = None
        self._history: list[str] = []

    async def start(self, queue: str) -> None:
        self.job_id = await start_flow(self._client, self.name, queue, replace(POLICY, initial_backoff=0.001))

    def interrupt_later(self, interrupt: Callable[[], Awaitable[object]] | None) -> None:
        """Awaits any `interrupt` at a random later question. That run then continues once its worker is draining."""
        if self.is_disturbed:
            self._countdown, self._interrupt = self._rng.randint(1, 2 * self._place_count), interrupt
            self.is_interrupted = False

    def note_kill(self) -> None:
        self._history.append("the worker is killed")
        for progress in self._progress.values():
            progress.killed |= progress.in_progress
            progress.is_disturbed = True

    def loses(self, wait: CheckWaitRequest) -> bool:
        """Whether the wait must not reach the node. The next run then computes the rest of the pause from its clock."""
        is_pause = self._pausing and wait.execution_id == self._pausing.execution_id and _PAUSE_SIGNAL in wait.signal
        if not (is_pause and self.is_disturbed) or self.accidents["lost pause"]:
            return False
        self.accidents["lost pause"] += 1
        self._history.append("the pause is lost")
        return True

    async def answer(self, question: Question) -> str:
        flow, progress = self._flows[question.flow], self._progress[question.flow]
        if question.id == "script":
            return self._begin_run(flow, progress)
        # A step off the flow's path succeeds, and so shows up among the effects.
        place = progress.last = flow.places.get(question.id) or Place(0, is_step=True)
        progress.stage = max(progress.stage, place.stage)
        progress.in_progress = progress.in_progress | {question.id} if place.is_step else set()
        if place.is_step:
            progress.keys[question.id].add(question.key)
        if place.pauses:
            self._pausing = None
        if self.has_old_code:
            progress.asked_by_old_code.add(question.id)
        answer = self._accident(flow, place) or self._planned_answer(question, place)
        self._history.append(f"{flow.name} {question.id}: {answer}")
        too_late = [name for name, stage in flow.late_signals.items() if stage < progress.stage]
        for name in filter(None, (place.early_signal, *too_late)):
            await self._signal(question, name)
        if place.awaited_signal and place.awaited_signal not in progress.signals:
            self._awaited[flow.name, place.awaited_signal] = question
        self._countdown -= 1
        if self._countdown == 0 and self._interrupt:
            self._history.append(f"{flow.name} {question.id} is interrupted")
            self.is_interrupted = True
            await self._interrupt()
            return f"drain {answer}"
        return answer

    async def end_waits(self) -> None:
        """Ends the long pause, and sends the signals for which flows are waiting."""
        if self._pausing is not None:
            waiting = (await self._client.get_execution(self._pausing.execution_id)).waiting
            if waiting and waiting.signal.startswith(_PAUSE_SIGNAL):
                self._pausing = None
                await self._client.retry(self.job_id)
        for (flow, name), question in [*self._awaited.items()]:
            waiting = (await self._client.get_execution(question.execution_id)).waiting
            if waiting and name in (waiting.signal, *waiting.other_signals):
                del self._awaited[flow, name]
                await self._signal(question, name)

    async def collect(self) -> None:
        """Waits until the root's execution ends. Then takes its result, or replays it if an accident has ended it."""
        try:
            self.result = json.loads(await self._client.wait_result(self.job_id))
        except JobFailed:
            execution = await self._client.get_execution((await self._client.get(self.job_id)).last_execution_id)
            error = execution.error.partition("\n")[0]
            self._history.append(f"dead letter: {error}")
            self._replays += 1
            # A stop can keep a run from naming a concurrent step as unhandled (J10), so its error may come twice.
            if "broken" in error and self._replays <= 2 * self.accidents["broken"]:
                await self._client.replay([execution.id])
            else:
                self.result = execution.error

    def report(self) -> str:
        """Describes how the result and the effects differ from the generator's; empty if they do not."""
        problems = [problem for flow in self._flows.values() for problem in self._wrong_effects(flow)]
        if self.result != (notes := self._flows[self.name].notes):
            problems.insert(0, f"{self.name} has the result {self.result}, not {notes}")
        scripts = (f"{name} = {json.dumps(flow.script)}" for name, flow in self._flows.items())
        return "\n  ".join([*problems, *scripts, *self._history]) if problems else ""

    def _begin_run(self, flow: Flow, progress: _Progress) -> str:
        if progress.last and progress.last.is_before_wait and not progress.is_disturbed:
            progress.stage = max(progress.stage, progress.last.stage + 1)
        progress.last, progress.in_progress, progress.is_disturbed = None, set(), False
        self._history.append(f"{flow.name} runs its {'old' if self.has_old_code else 'new'} code")
        return json.dumps(unpatched(flow.script) if self.has_old_code else flow.script)

    def _accident(self, flow: Flow, place: Place) -> str:
        """Returns an answer that no script catches, or usually nothing."""
        progress = self._progress[flow.name]
        if not self.is_disturbed or progress.is_disturbed or progress.accidents[progress.stage] >= _MOST_ACCIDENTS:
            return ""
        # Every run passes the points again, so each gets a lower chance.
        if self._rng.random() >= (0.2 if place.is_step else 0.04):
            return ""
        may_snooze = place.is_step or not place.follows_failure
        accident = self._rng.choice(["down"] * 2 + ["snooze"] * may_snooze + ["broken"] * 2 * flow.may_break)
        # Right after a step's last try, any error of the handler is permanent (J15).
        stages_of_declines = {one.stage for one in flow.places.values() if one.answer == "declined"}
        if accident == "down" and not place.is_step and place.stage in stages_of_declines:
            return ""
        self.accidents[accident] += 1
        progress.accidents[progress.stage] += 1
        progress.is_disturbed = True
        return accident

    def _planned_answer(self, question: Question, place: Place) -> str:
        progress = self._progress[question.flow]
        if not place.is_step:
            return "end" if place.ends_after in progress.signals else ""
        if place.pauses and not self._has_paused:
            self._pausing, self._has_paused = question, True
            return "declined"
        if place.handled_by:
            flow, stage = place.handled_by
            if self._progress[flow.name].stage <= stage:
                return place.answer
        progress.effects[question.id] += 1
        return "after all" if place.handled_by else place.answer

    async def _signal(self, question: Question, name: str) -> None:
        if name not in (sent := self._progress[question.flow].signals):
            sent.add(name)
            self._history.append(f"{question.flow} gets {name}")
            # A kill drops the open questions, but must not drop their signals.
            await asyncio.shield(self._client.signal(question.job_id, name, f"{name}!"))

    def _wrong_effects(self, flow: Flow) -> Iterator[str]:
        progress = self._progress[flow.name]
        expected = {name for name, place in flow.places.items() if place.is_step and not place.handled_by}
        for patch in flow.patches:
            # If the old code has stopped right at the patch, its next call may or may not have reached the cluster.
            has_passed = not progress.asked_by_old_code.isdisjoint((patch.old, patch.after))
            may_have_passed = patch.before in progress.asked_by_old_code and patch.new not in progress.effects
            expected.discard(patch.new if has_passed or may_have_passed else patch.old)
        for name in sorted(expected | progress.effects.keys()):
            allowed = (1, 1 + (name in progress.killed)) if name in expected else (0,)
            if progress.effects[name] not in allowed:
                yield f"{flow.name} {name} has taken effect {progress.effects[name]} times, not {allowed[0]}"
        yield from (
            f"{flow.name} {name} has had the keys {keys}" for name, keys in progress.keys.items() if len(keys) > 1
        )
