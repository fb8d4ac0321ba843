"""Draws *mixes*: healthy and failing jobs, workers that may be broken or get replaced, and outages.

A mix is drawn in full before it runs, so every run of it gets the same jobs at the same times.
"""

import math
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from tests.sim.mixed_fleets.world import HANDLERS, Workload

# How an attempt fails. A polling job raises RetryAfter until it is POLLING_S old, and then succeeds.
Error = Literal["", "retryable", "permanent", "polling"]
POLLING_S = 15
# Sources begin within this time, and trickles last as long.
_PERIOD_S = 20
# These bound the simulation's cost: the failed attempts of one source, and the time for which it could fill the pool.
# Three nodes cost three times as much, so they get fewer failures.
_MOST_FAILURES, _MOST_BUSY_S = 2_500, 30
_SEND_EVERY_S = 0.5


class Job(NamedTuple):
    sent_s: float
    workload: Workload
    # A healthy job has no error, and fails only in an outage or on a broken worker.
    error: Error
    run_s: float


@dataclass(frozen=True, slots=True)
class Source:
    """Sends `count` jobs, as a trickle that lasts `over_s`, or else as one batch."""

    workload: Workload
    count: int
    begin_s: float
    over_s: float = 0
    # In the workload's tenant and key, "{}" stands for one of this many numbers.
    names: int = 1
    # This fraction of the jobs has the error.
    error: Error = ""
    failing_fraction: float = 1

    def jobs(self) -> Iterator[Job]:
        rng, workload = random.Random(f"{self.begin_s} {self.count}"), self.workload
        for _ in range(self.count):
            name = rng.randrange(self.names)
            own = replace(workload, tenant=workload.tenant.format(name), key=workload.key.format(name))
            error = self.error if rng.random() < self.failing_fraction else ""
            sent_s = self.begin_s + self.over_s * rng.random() // _SEND_EVERY_S * _SEND_EVERY_S
            yield Job(sent_s, own, error, workload.run_s * rng.uniform(0.5, 1.5))


@dataclass(frozen=True, slots=True)
class Process:
    """A worker, which connects at `begin_s` and drains at `end_s`. With an error, it fails every job at once."""

    slots: int
    begin_s: float = 0
    end_s: float = math.inf
    error: Error = ""


@dataclass(frozen=True, slots=True)
class Mix:
    nodes: int
    workers: tuple[Process, ...]
    sources: tuple[Source, ...]
    # The beginning and the end of each period in which the service is down, so that all jobs fail after `refusal_s`.
    outages: tuple[tuple[float, float], ...] = ()
    refusal_s: float = 0.001
    # The scope of a circuit breaker, if there is one.
    breaker: str = ""

    @property
    def sound_from_s(self) -> float:
        """The time from which the service and all workers are sound."""
        return max([0, *(end_s for _, end_s in self.outages), *(one.end_s for one in self.workers if one.error)])

    @property
    def final_slots(self) -> int:
        return sum(one.slots for one in self.workers if one.end_s == math.inf)

    def jobs(self) -> list[Job]:
        return sorted((job for source in self.sources for job in source.jobs()), key=lambda job: job.sent_s)


def drawn(seed: int) -> Mix:
    """Even seeds have a sound service and sound workers. Odd seeds have outages or broken workers."""
    rng = random.Random(f"mix {seed}")
    workers = [Process(rng.choice((1, 2, 4, 8, 16))) for _ in range(rng.choice((1, 1, 2, 2, 3, 5)))]
    sources = []
    if len(workers) > 1 and rng.random() < 0.3:
        # Long jobs fill the first worker before the others connect.
        sources.append(Source(Workload(60, handler=rng.choice(HANDLERS[:2])), workers[0].slots, 0.2))
        workers[1:] = [replace(one, begin_s=0.5) for one in workers[1:]]
    slots = sum(one.slots for one in workers[len(sources) :])
    # Hosts are told apart by concurrency keys, by tenants, or not at all.
    usual = rng.choice((Workload(0), Workload(0, tenant="up{}"), Workload(0, key="up{}")))
    usual = replace(usual, key_limit=rng.choice((1, 4, 50)), max_attempts=rng.choice((1, 3, 3, 5)), max_backoff_s=4)
    sources += [_healthy(rng, usual, slots) for _ in range(rng.randint(1, 2))]
    sources += [_failing(rng, usual, slots) for _ in range(rng.choice((0, 0, 1) if seed % 2 else (1, 2, 2, 3)))]
    nodes, failures = rng.choice((1, 1, 3)), sum(one.count * one.workload.max_attempts for one in sources if one.error)
    mix = Mix(nodes if 3 * failures <= _MOST_FAILURES else 1, tuple(workers), tuple(sources))
    if seed % 2:
        return rng.choice((_with_outages, _with_outages, _with_broken_workers, _with_bad_release))(rng, mix)
    return _with_deployment(rng, mix, mix.workers) if rng.random() < 0.25 else mix


def _begin_s(rng: random.Random) -> float:
    return round(rng.uniform(1, _PERIOD_S), 2)


def _healthy(rng: random.Random, usual: Workload, slots: int) -> Source:
    over_s = rng.choice((0, _PERIOD_S))
    count = rng.choice((4, 20, 80) if over_s else (3, 40, 400))
    run_s = min(rng.choice((0.02, 0.3, 2, 20)), _MOST_BUSY_S * slots / count)
    workload = replace(usual, run_s=run_s, handler=HANDLERS[rng.random() < 0.15])
    return Source(workload, count, _begin_s(rng), over_s, rng.choice((1, 5, 50)))


def _failing(rng: random.Random, usual: Workload, slots: int) -> Source:
    """Draws bad jobs, the jobs of dead hosts, or polling jobs."""
    over_s = rng.choice((0, 0, _PERIOD_S))
    count = rng.choice((40, 120) if over_s else (8, 30, 150, 600))
    error: Error = rng.choice(("retryable", "retryable", "retryable", "permanent", "polling"))
    attempts = min(rng.choice((1, 3, 15)), _MOST_FAILURES // count)
    if error == "polling":
        count, attempts = min(count, _MOST_FAILURES // POLLING_S), 2 * POLLING_S
    run_s = min(rng.choice((0.001, 0.001, 0.3, 2)), _MOST_BUSY_S * slots / count / attempts)
    workload = replace(usual, run_s=run_s, max_attempts=attempts, max_backoff_s=rng.choice((1, 4)))
    source = Source(workload, count, _begin_s(rng), over_s, rng.choice((1, 5, 50)), error)
    if rng.random() < 0.3:
        return replace(source, failing_fraction=rng.choice((0.33, 0.9, 1)))
    tenant, key = (name.replace("up", "down") for name in (usual.tenant, usual.key))
    return replace(source, workload=replace(workload, tenant=tenant, key=key))


def _with_outages(rng: random.Random, mix: Mix) -> Mix:
    """One outage, or one that comes and goes. It begins shortly before or after the first jobs of some source."""
    times, down_s, up_s = rng.choice(((1, 10, 0), (1, 60, 0), (3, 10, 5), (5, 4, 1)))
    first_s = round(max(0, rng.choice(mix.sources).begin_s + rng.uniform(-1, 3)), 2)
    begins_s = [first_s + number * (down_s + up_s) for number in range(times)]
    return replace(
        mix,
        outages=tuple((begin_s, begin_s + down_s) for begin_s in begins_s),
        refusal_s=rng.choice((0.001, 0.001, 0.5)),
        breaker=rng.choice(("", "", "handler", "queue")),
    )


def _with_broken_workers(rng: random.Random, mix: Mix) -> Mix:
    """Broken workers join the sound ones, and may be replaced later."""
    error: Error = rng.choice(("retryable", "permanent"))
    begin_s = rng.choice((0.5, _begin_s(rng)))
    broken = [Process(rng.choice((1, 8, 50)), begin_s, error=error) for _ in range(rng.choice((1, 1, 2)))]
    mix = replace(mix, workers=(*mix.workers, *broken))
    return _with_deployment(rng, mix, broken) if rng.random() < 0.5 else mix


def _with_bad_release(rng: random.Random, mix: Mix) -> Mix:
    """All workers are broken, until a deployment replaces them."""
    error: Error = rng.choice(("retryable", "retryable", "permanent"))
    broken = tuple(replace(one, error=error) for one in mix.workers)
    return _with_deployment(rng, replace(mix, workers=broken), broken)


def _with_deployment(rng: random.Random, mix: Mix, old: Sequence[Process]) -> Mix:
    """Replaces the last workers, `old`, by sound ones: all at once, or one after the other."""
    first_s, step_s = max(one.begin_s for one in old) + _begin_s(rng), rng.choice((0, 3))
    workers = [*mix.workers[: -len(old)]]
    for number, one in enumerate(old):
        at_s = round(first_s + number * step_s, 2)
        workers += [replace(one, end_s=at_s), Process(one.slots, at_s)]
    return replace(mix, workers=tuple(workers))
