"""Runs many seeds for the command line, sequentially or in a process pool."""

import gc
import multiprocessing
import random
import time
import traceback
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from raftsched.model.limits import HOUR_MS
from raftsched.model.retention import RetentionSettings
from tests.sim.faults.plan import FaultPlan
from tests.sim.mixed_fleets.failing_work import check_mix
from tests.sim.mixed_fleets.runner import run_mixed_fleet
from tests.sim.simulation import Outcome, Settings, simulate
from tests.sim.world.timeline import Violation


@dataclass(frozen=True, slots=True)
class SeedResult:
    """The result of one seed: its outcome if it passed, or else the text of the violation."""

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


def run_seed(
    seed: int,
    *,
    minutes: float,
    mixed: bool,
    corrected: bool,
    consensus: bool,
    outages: bool,
    trees: bool,
    keys: bool,
    fleets: bool = False,
    schedules: bool = False,
) -> SeedResult:
    """Runs one seed, and returns any exception as a violation."""
    began_s = time.process_time()
    if not gc.get_freeze_count():
        # Without this, every collection would scan all imported modules again.
        gc.freeze()
    settings = Settings.drawn(seed, fault_s=minutes * 60, mixed=mixed, corrected=corrected)
    settings = for_outages(settings) if outages else settings
    settings = for_trees(settings, keys=keys) if trees or keys else settings
    settings = for_schedules(settings) if schedules else settings
    settings = for_consensus(seed, settings) if consensus else settings
    try:
        outcome = _run_fleets(seed) if fleets else simulate(seed, settings=settings)
    except Violation as error:
        text = str(error).replace("tests.sim --seed", "tests.sim --consensus --seed") if consensus else str(error)
        return SeedResult(seed, time.process_time() - began_s, violation=text)
    except Exception:  # noqa: BLE001  possibly a bug in the simulator; other seeds continue
        return SeedResult(seed, time.process_time() - began_s, violation=f"seed {seed} ended: {traceback.format_exc()}")
    return SeedResult(seed, time.process_time() - began_s, outcome)


def _run_fleets(seed: int) -> Outcome:
    """Runs the seed's scenario, and then its mix of failing work."""
    outcome = run_mixed_fleet(seed)
    return replace(outcome, summary=f"{outcome.summary}; in the mix, {check_mix(seed)}")


def for_consensus(seed: int, settings: Settings) -> Settings:
    """Returns settings for `--consensus`: few jobs, some of the seed's fault groups, and groups that stress Raft."""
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


def for_outages(settings: Settings) -> Settings:
    """Returns settings for `--outages`: the seed's nodes and faults, without clients. Events expire, but no history."""
    return Settings(
        nodes=settings.nodes,
        clients=0,
        fault_s=settings.fault_s,
        plan=settings.plan,
        log_keep_entries=settings.log_keep_entries,
        round_us=settings.round_us,
        retention=RetentionSettings(age_ms=0, request_id_age_ms=0, event_age_ms=HOUR_MS),
        has_outages=True,
    )


def for_trees(settings: Settings, *, keys: bool = False) -> Settings:
    """Returns settings for `--trees` or `--keys`: the seed's cluster and faults, with other clients and workers."""
    return replace(
        settings, has_trees=True, has_keys=keys, has_services=False, has_deployments=False, has_namespaces=False
    )


def for_schedules(settings: Settings) -> Settings:
    """Returns settings for `--schedules`: the seed's cluster and faults, with other clients.

    These repeat a request until it is confirmed, however long that takes, so request ids are kept for the usual time.
    """
    retention = replace(settings.retention, request_id_age_ms=RetentionSettings().request_id_age_ms)
    return replace(
        settings,
        has_schedules=True,
        has_services=False,
        has_deployments=False,
        has_namespaces=False,
        retention=retention,
    )


def run_seeds(
    seeds: Iterable[int],
    minutes: float,
    jobs: int,
    *,
    mixed: bool,
    corrected: bool,
    consensus: bool,
    outages: bool,
    trees: bool,
    keys: bool,
    fleets: bool = False,
    schedules: bool = False,
) -> Iterator[SeedResult]:
    """Yields the result of each seed, in order of completion."""
    one = partial(
        run_seed,
        minutes=minutes,
        mixed=mixed,
        corrected=corrected,
        consensus=consensus,
        outages=outages,
        trees=trees,
        keys=keys,
        fleets=fleets,
        schedules=schedules,
    )
    if jobs <= 1:
        yield from map(one, seeds)
        return
    # Processes are recycled, because memory left by earlier seeds slows down later ones.
    with multiprocessing.get_context("forkserver").Pool(jobs, maxtasksperchild=50) as pool:
        yield from pool.imap_unordered(one, seeds)
