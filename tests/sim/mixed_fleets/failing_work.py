"""Checks that failing work slows only itself, by running one mix (mixes.py) under different rules.

* While the service and the workers are sound, healthy jobs start at most 20 s later than in the *control*: a run
  without any circuits. The exception is a job that no rule of probes can find (`_is_hidden`).
* In an outage, or beside a broken worker, about as few healthy jobs die as a *baseline* says, or fewer. Each outage may
  also cost the jobs that the attempts of one streak can end. Unless a test has a stricter baseline, it is the control.
"""

import math
from collections.abc import Sequence

from raftsched.model import circuit_settings
from tests.sim.mixed_fleets.mixes import Job, Mix, drawn
from tests.sim.mixed_fleets.playback import Record, play
from tests.sim.world.timeline import Violation

MOST_DELAY_S = 20
# A healthy job is hidden among at least this many bad ones for each healthy one.
HIDING_RATIO = 5
# The dead letters may exceed the baseline by this fraction, plus this number.
EXCESS_FRACTION, EXCESS_JOBS = 0.25, 10


def check_mix(seed: int, mix: Mix | None = None, baseline: int | None = None) -> str:
    """Returns what it has measured. Raises Violation."""
    again = "repeat this test" if mix else f"python -m tests.sim --fleets --seed {seed}"
    mix = mix or drawn(seed)
    try:
        record = play(seed, mix)
        return f"{check_delays(seed, mix, record)}; {check_deaths(seed, mix, record, baseline)}"
    except Violation as error:
        raise Violation(f"seed {seed}: {error}\n{mix}\nagain: {again}") from error


def check_delays(seed: int, mix: Mix, record: Record) -> str:
    """Waits count from the time at which everything is sound. The control runs only if a job has waited long."""
    jobs, sound_s = mix.jobs(), mix.sound_from_s
    if sound_s == math.inf:
        return "a worker stays broken"

    def waits_s(found: Record) -> dict[int, float]:
        living = [number for number, job in enumerate(jobs) if not job.error and number not in found.dead]
        return {n: max(0, found.started_s.get(n, found.ended_s) - max(jobs[n].sent_s, sound_s)) for n in living}

    waits = waits_s(record)
    if (longest_s := max(waits.values(), default=0)) <= MOST_DELAY_S:
        return f"healthy jobs wait up to {longest_s:.1f} s"
    usual = waits_s(play(seed, mix, has_circuits=False))
    # The jobs that circuits have saved from a fault need slots too. In the control, they have died.
    saved = [jobs[number] for number in waits.keys() - usual.keys()]
    saved_s = sum(job.run_s for job in saved) / mix.final_slots
    delays_s = {number: waits[number] - usual[number] - saved_s for number in waits.keys() & usual.keys()}
    measured = f"healthy jobs start up to {max(delays_s.values(), default=0):.1f} s later than without circuits"
    delayed = sorted(number for number, delay_s in delays_s.items() if delay_s > MOST_DELAY_S)
    if late := [number for number in delayed if not _is_hidden(jobs[number], _waiting_with(number, jobs, record))]:
        raise Violation(f"delayed jobs: {measured}; {len(late)} are too late, first {jobs[late[0]]}")
    return measured


def _waiting_with(number: int, jobs: Sequence[Job], record: Record) -> list[Job]:
    """Omits the jobs that came after this one had started, and the healthy ones that had started before it came."""
    sent_s, started_s = jobs[number].sent_s, record.started_s.get(number, math.inf)
    return [
        job for at, job in enumerate(jobs) if job.sent_s <= started_s and record.started_s.get(at, sent_s) >= sent_s
    ]


def _is_hidden(job: Job, jobs: Sequence[Job]) -> bool:
    """Whether a healthy job is not the newest, and nearly all jobs of its tenant and key are bad.

    Nothing tells it from those before it has been tried, so one probe a second finds it only by chance.
    """
    own = [one for one in jobs if one.workload.handler == job.workload.handler]
    alike = [one for one in own if (one.workload.tenant, one.workload.key) == (job.workload.tenant, job.workload.key)]
    bad = sum(bool(one.error) for one in alike)
    return bad >= HIDING_RATIO * (len(alike) - bad) and any(one.error and one.sent_s >= job.sent_s for one in own)


def check_deaths(seed: int, mix: Mix, record: Record, baseline: int | None) -> str:
    if not record.dead:
        return "none dies"
    if baseline is None:
        baseline = len(play(seed, mix, has_circuits=False).dead)
    measured = f"{len(record.dead)} die, and the baseline is {baseline}"
    settings, jobs = circuit_settings.CURRENT, mix.jobs()
    streaks = len(mix.outages) * (settings.breaker_jobs if mix.breaker else settings.handler_streak)
    in_streaks = streaks // min(jobs[number].workload.max_attempts for number in record.dead)
    if len(record.dead) - in_streaks > (1 + EXCESS_FRACTION) * baseline + EXCESS_JOBS:
        raise Violation(f"dead letters: {measured}")
    return measured
