"""One seed: draws its features and steps, drives both sides, and checks the rules after each step."""

import random
import tempfile
import traceback
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.reference import comparison, node, rules
from tests.reference.intentions import INTENTIONS
from tests.reference.world import NAMESPACES, Broken, Step, World

STEPS = 80
# A seed has at least one feature of each of these pairs, and each other feature by its chance. Few features at a time
# reach deeper states than all at once.
_PAIRS = (("schedules", "one-offs"), ("jobs", "workflows"))
_CHANCES = {
    "deployments": 0.7,
    "job commands": 0.6,
    "workflow commands": 0.6,
    "failures": 0.75,
    "retention": 0.4,
    "backlogs": 0.2,
    "small steps": 0.5,
    "start deadlines": 0.3,
    "max_runs": 0.3,
    "overlapping followers": 0.3,
    "two namespaces": 0.4,
}
_MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Fault:
    rule: int
    seed: int
    text: str
    steps: Sequence[str]

    def __str__(self) -> str:
        lines = [f"seed {self.seed} breaks rule {self.rule}: {rules.RULES[self.rule]}", *self.steps, f"=> {self.text}"]
        return "\n  ".join([*lines, f"Repeat it in few steps: python -m tests.reference --seeds {self.seed} --shrink"])


@dataclass
class Outcome:
    seed: int
    # The first fault of each rule.
    faults: dict[int, Fault] = field(default_factory=dict)
    # The number of steps of each intention.
    made: Counter[str] = field(default_factory=Counter)


def features_of(seed: int) -> frozenset[str]:
    rng = random.Random(f"features {seed}")
    chosen = [name for pair in _PAIRS for name in rng.choice((pair, pair[:1], pair[1:]))]
    return frozenset(chosen + [name for name, chance in _CHANCES.items() if rng.random() < chance])


def run(seed: int, numbers: Sequence[int] = range(STEPS)) -> Outcome:
    """Makes the steps with these numbers. A difference between the cluster and the model ends the trial."""
    features, outcome, told = features_of(seed), Outcome(seed), []
    constants = node.SMALL_BACKLOGS * ("backlogs" in features) + node.SMALL_STEPS * ("small steps" in features)
    weights = {one: weight for one, (weight, feature) in INTENTIONS.items() if feature in (None, *features)}

    def note(rule: int, text: str) -> None:
        steps = [f"with {', '.join(sorted(features))}", *(f"{one.namespace}: {one.text}" for one in told if one.text)]
        outcome.faults.setdefault(rule, Fault(rule, seed, text, steps))

    with (
        tempfile.TemporaryDirectory(dir=_MEMORY if _MEMORY.is_dir() else None) as folder,
        node.reachable(Path(folder), constants) as wire,
    ):
        world = World(wire, features)
        try:
            for number in numbers:
                rng = random.Random(f"step {seed} {number}")
                step = Step(rng, rng.choice(NAMESPACES if "two namespaces" in features else NAMESPACES[seed % 2 :][:1]))
                told.append(step)
                (intention,) = rng.choices([*weights], [*weights.values()])
                world.move_clock(world.node.now_ms + 10)
                intention(world, step)
                if not step.text:
                    world.move_clock(world.node.now_ms - 10)
                    continue
                outcome.made[intention.__name__] += 1
                world.node.settle()
                world.look()
                comparison.follow_time(world)
                for checks in (rules.FIRST, rules.THEN):
                    for check, rule in checks.items():
                        for text in check(world, step):
                            note(rule, text)
                    if checks is rules.FIRST:
                        comparison.compare(world, step)
        except Broken as broken:
            note(broken.rule, str(broken))
        except Exception as error:  # noqa: BLE001  reported with its seed and steps
            note(0, f"{error!r}\n{traceback.format_exc()}")
    return outcome


def shrink(fault: Fault) -> Fault:
    """Leaves out steps for as long as the seed still breaks the same rule."""
    numbers, size = [*range(STEPS)], STEPS // 2
    while size:
        for start in reversed(range(0, len(numbers), size)):
            fewer = numbers[:start] + numbers[start + size :]
            if found := run(fault.seed, fewer).faults.get(fault.rule):
                numbers, fault = fewer, found
        size //= 2
    return fault
