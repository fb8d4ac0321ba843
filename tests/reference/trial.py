"""Runs one trial: draws a seed's features and steps, drives the node and the model, and checks the rules after each
step.
"""

import random
import tempfile
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.reference import comparison, node, rules
from tests.reference.operations import OPERATIONS, WITH_FEW_ROOTS, Operation, recover
from tests.reference.world import NAMESPACES, RuleBroken, Step, World
from tests.unit.state.support import remains
from tests.unit.state.support.restores import skip_ids

STEPS = 64
# A seed has at least one feature of each pair, and each other feature with the probability below. A few features at a
# time reach deeper states than all features at once.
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
    "overlapping downstreams": 0.3,
    "two namespaces": 0.4,
    "releases": 0.5,
    "named steps": 0.5,
    "backfills": 0.5,
    "calendars": 0.3,
}
# Only seeds from FIRST_TREE_SEED on draw these, so that lower seeds keep the cases for which tests have chosen them.
_TREE_CHANCES = {"trees": 0.6, "limits": 0.3, "few roots": 0.6, "default limit": 0.5}
FIRST_TREE_SEED = 1_000
_KEY_CHANCES = {"job keys": 0.6}
FIRST_KEY_SEED = 2_000
_SEARCH_CHANCES = {"searches": 0.8}
FIRST_SEARCH_SEED = 3_000
_OUTAGE_CHANCES = {"outages": 0.6, "breakers": 0.7}
FIRST_OUTAGE_SEED = 4_000
_AT_MOST_ONCE_CHANCES = {"at most once": 0.9}
FIRST_AT_MOST_ONCE_SEED = 5_000
_FIFO_CHANCES = {"fifo": 0.9}
FIRST_FIFO_SEED = 6_000
_CIRCUIT_CHANCES = {"circuit commands": 0.9}
FIRST_CIRCUIT_SEED = 7_000
FIRST_LONG_FLOW_SEED = 8_000
_INHERITANCE_CHANCES = {"inherited limit": 0.7}
FIRST_INHERITANCE_SEED = 9_000
_LOOP_CHANCES = {"loops": 0.5}
FIRST_LOOP_SEED = 10_000
# With an odd seed, ids leap before these steps, as they do at a restore.
_RESTORED_AT = (12, 40)
_MOST_RECOVERY_STEPS = 100
_MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Fault:
    rule: int
    seed: int
    text: str
    steps: Sequence[str]

    def __str__(self) -> str:
        lines = [f"seed {self.seed} breaks rule {self.rule}: {rules.RULES[self.rule]}"]
        lines += [f"with {', '.join(sorted(features_of(self.seed)))}", *self.steps, f"=> {self.text}"]
        return "\n  ".join([*lines, f"Repeat it in few steps: python -m tests.reference --seeds {self.seed} --shrink"])


@dataclass
class Outcome:
    seed: int
    # The first fault of each rule.
    faults: dict[int, Fault] = field(default_factory=dict)
    # The number of steps of each operation.
    made: Counter[str] = field(default_factory=Counter)
    # See `World.reached`.
    reached: set[str] = field(default_factory=set)


def features_of(seed: int) -> frozenset[str]:
    rng = random.Random(f"features {seed}")
    chosen = [name for pair in _PAIRS for name in rng.choice((pair, pair[:1], pair[1:]))]
    chances = _CHANCES | _TREE_CHANCES if seed >= FIRST_TREE_SEED else _CHANCES
    chances = chances | _KEY_CHANCES if seed >= FIRST_KEY_SEED else chances
    chances = chances | _SEARCH_CHANCES if seed >= FIRST_SEARCH_SEED else chances
    chances = chances | _OUTAGE_CHANCES if seed >= FIRST_OUTAGE_SEED else chances
    chances = chances | _AT_MOST_ONCE_CHANCES if seed >= FIRST_AT_MOST_ONCE_SEED else chances
    chances = chances | _FIFO_CHANCES if seed >= FIRST_FIFO_SEED else chances
    chances = chances | _CIRCUIT_CHANCES if seed >= FIRST_CIRCUIT_SEED else chances
    chances = chances | _INHERITANCE_CHANCES if seed >= FIRST_INHERITANCE_SEED else chances
    chances = chances | _LOOP_CHANCES if seed >= FIRST_LOOP_SEED else chances
    chosen += ["trees", "long flows"] * (seed >= FIRST_LONG_FLOW_SEED)
    return frozenset(chosen + [name for name, chance in chances.items() if rng.random() < chance])


def run(seed: int, numbers: Sequence[int] = range(STEPS)) -> Outcome:
    """Runs the seed's steps with these numbers. A difference between the cluster and the model ends the trial."""
    features, outcome, steps = features_of(seed), Outcome(seed), []
    constants = node.SMALL_BACKLOGS * ("backlogs" in features) + node.SMALL_SLICES * ("small steps" in features)
    constants += node.SHORT_STREAKS * ("outages" in features) + node.TINY_HEAD_LOG * (seed % 3 != 0)
    namespaces = NAMESPACES if "two namespaces" in features else [NAMESPACES[seed % 2]]

    def note(rule: int, text: str) -> None:
        outcome.faults.setdefault(rule, Fault(rule, seed, text, [f"{step.namespace}: {step.text}" for step in steps]))

    with (
        tempfile.TemporaryDirectory(dir=_MEMORY if _MEMORY.is_dir() else None) as directory,
        node.reachable(Path(directory), constants) as wire,
    ):
        world = World(wire, features)
        outcome.reached = world.reached
        try:
            for number in numbers:
                if seed % 2 and number in _RESTORED_AT:
                    skip_ids(world.node.machine, number * 10**14)
                # Each step has its own random generator, so that `shrink` can omit other steps.
                rng = random.Random(f"step {seed} {number}")
                steps.append(Step(rng, rng.choice(namespaces)))
                outcome.made[_make(world, steps[-1]).__name__] += 1
                for rule, text in _breaches(world, steps[-1]):
                    note(rule, text)
            for rule, text in _recovery(world, steps) if "outages" in features else ():
                note(rule, text)
            if left := remains.check(world.node.machine, deletes=random.Random(f"ending {seed}").random() < 0.5):
                note(11, f"larger than in a new cluster: {left}")
        except RuleBroken as broken:
            note(broken.rule, str(broken))
        except Exception as error:  # noqa: BLE001  reported with its seed and steps
            note(0, f"{error!r}\n{traceback.format_exc()}")
    return outcome


def _make(world: World, step: Step) -> Operation:
    """Draws operations until one finds something to act on, and returns that operation."""
    weights = {one: weight for one, (weight, feature) in OPERATIONS.items() if feature in (None, *world.features)}
    has_few_roots = "few roots" in world.features and not world.features.isdisjoint(("trees", "job keys"))
    if has_few_roots and any(job.unfinished for job in world.model.present()):
        weights = {one: WITH_FEW_ROOTS.get(one, weight) for one, weight in weights.items()}
    world.move_clock(world.node.now_ms + 10)
    while not step.text:
        (operation,) = step.rng.choices([*weights], [*weights.values()])
        operation(world, step)
    return operation


def _recovery(world: World, steps: list[Step]) -> Iterator[tuple[int, str]]:
    """Adds steps without failures, until each execution that waits now has run or ended."""
    # The job ahead in a job key, or the run ahead under an overlap policy, may wait for a signal that never comes.
    model = world.model
    left = {one: one.attempts for one in model.executions() if not (one.is_deferred or model.is_behind(one.job))}
    for number in range(_MOST_RECOVERY_STEPS):
        left = {one: attempts for one, attempts in left.items() if (one.state, one.attempts) == ("WAITING", attempts)}
        if not left:
            return
        steps.append(Step(random.Random(number), NAMESPACES[0]))
        recover(world, steps[-1])
        yield from _breaches(world, steps[-1])
    yield 17, f"the executions {[one.id for one in left]} have not run after the recovery"


def _breaches(world: World, step: Step) -> Iterator[tuple[int, str]]:
    world.node.run_until_idle()
    world.take_snapshot()
    comparison.follow_time(world)
    yield from ((rule, text) for check, rule in rules.FIRST.items() for text in check(world, step))
    comparison.compare(world, step)
    # A handler whose work is gone, as after a cancel, is no longer passed over.
    world.passed_over = {one: world.passed_over.get(one, 0) for one in rules.lanes_with_work(world)}
    yield from ((rule, text) for check, rule in rules.THEN.items() for text in check(world, step))


def shrink(fault: Fault) -> Fault:
    """Omits steps for as long as the seed still breaks the same rule."""
    numbers = [*range(min(STEPS, len(fault.steps)))]
    size = len(numbers) // 2
    while size:
        for start in reversed(range(0, len(numbers), size)):
            fewer = numbers[:start] + numbers[start + size :]
            if found := run(fault.seed, fewer).faults.get(fault.rule):
                numbers, fault = fewer, found
        size //= 2
    return fault
