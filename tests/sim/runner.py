"""Many seeds, one after the other or in several processes."""

import gc
import multiprocessing
import random
import time
import traceback
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Outcome, Settings, simulate
from tests.sim.world.timeline import Violation


@dataclass(frozen=True, slots=True)
class SeedResult:
    """On one seed: what came of it, or how it broke a promise."""

    seed: int
    cpu_s: float
    outcome: Outcome | None = None
    violation: str = ""

    def line(self) -> str:
        if self.outcome is None:
            return f"VIOLATION {self.violation}"
        found = self.outcome
        return (
            f"seed {self.seed} {found.digest} {found.simulated_s / self.cpu_s:.0f} x, {found.events} events; "
            f"{found.summary}"
        )


def run_seed(seed: int, *, minutes: float, mixed: bool, corrected: bool, consensus: bool) -> SeedResult:
    """Runs one seed."""
    began_s = time.process_time()
    if not gc.get_freeze_count():
        # Each collection would look at all imported modules again.
        gc.freeze()
    settings = Settings.drawn(seed, fault_s=minutes * 60, mixed=mixed, corrected=corrected)
    try:
        outcome = simulate(seed, settings=for_consensus(seed, settings) if consensus else settings)
    except Violation as error:
        text = str(error).replace("tests.sim --seed", "tests.sim --consensus --seed") if consensus else str(error)
        return SeedResult(seed, time.process_time() - began_s, violation=text)
    except Exception:  # noqa: BLE001  the simulator's own fault, perhaps; other seeds may go on
        return SeedResult(seed, time.process_time() - began_s, violation=f"seed {seed} ended: {traceback.format_exc()}")
    return SeedResult(seed, time.process_time() - began_s, outcome)


def for_consensus(seed: int, settings: Settings) -> Settings:
    """Some of the seed's groups of faults, and some that nothing but Raft has to bear."""
    rng = random.Random(f"consensus {seed}")
    others = [group for group in settings.plan.groups if group != "workers" and rng.random() < 0.4]
    groups = dict.fromkeys([*others, *rng.sample(("delays", "losses", "restarts"), rng.randint(1, 2))])
    plan = FaultPlan(tuple(groups), every_s=(0.1, 2.5), in_bursts=rng.random() < 0.75)
    return replace(
        settings,
        plan=plan,
        workers=1,
        clients=1,
        client_pause_s=(0.5, 3.0),
        has_bursts=False,
        has_blocks=False,
        read_pause_s=(0.0, 1.0),
    )


def run_seeds(
    seeds: Iterable[int], minutes: float, jobs: int, *, mixed: bool, corrected: bool, consensus: bool
) -> Iterator[SeedResult]:
    """In the order in which they come."""
    one = partial(run_seed, minutes=minutes, mixed=mixed, corrected=corrected, consensus=consensus)
    if jobs <= 1:
        yield from map(one, seeds)
        return
    # Now and then a new process: what seeds leave behind in memory slows later ones down.
    with multiprocessing.get_context("forkserver").Pool(jobs, maxtasksperchild=50) as pool:
        yield from pool.imap_unordered(one, seeds)
