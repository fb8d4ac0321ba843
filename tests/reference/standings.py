"""Checks rule 20: follows which tick counts against each recurring job, and compares that with the job list."""

from collections.abc import Iterator
from itertools import takewhile

from tests.reference.jobs import ENDS, Execution, Job, ms
from tests.reference.world import Step, World


def failures_count_until_a_success(world: World, _step: Step) -> Iterator[str]:
    recurring = [job for job in world.model.present() if job.recurs and job.executions]
    listed = (
        {job.id: job for job in world.client.list(namespace="*", page_size=1_000, recent_runs=1)} if recurring else {}
    )
    for job in recurring:
        run = listed[job.id].unsuccessful_run
        real, allowed = run and ms(run.scheduled_for), _allowed(world, job)
        if retrying := _retrying_ticks(job):
            allowed = {max(tick or 0, *retrying) for tick in allowed}
        if real not in allowed:
            yield f"the tick that counts against {job} is {real}, not one of {allowed}"
        world.failing_ticks[job] = real


def _allowed(world: World, job: Job) -> set[int | None]:
    """The order of one step's outcomes is open, so this tries them all."""
    changed = [one for one in job.executions if _has_new_outcome(world, one)]
    world.outcomes |= {one: (one.state in ENDS, one.failures, one.pauses) for one in changed}
    allowed = {(world.failing_ticks.get(job), frozenset(changed))}
    for _ in changed[:8]:
        allowed = {(new, left - {one}) for tick, left in allowed for one in left for new in _after(tick, one)}
    return {tick for tick, _ in allowed} | ({None, *(one.time_ms for one in changed)} if changed[8:] else set())


def _retrying_ticks(job: Job) -> list[int]:
    """The failed runs that are newer than all ended ones count whatever an older run does."""
    newest_first = (one for one in reversed(job.executions) if not (one.is_replay or one.is_backfilled))
    return [one.time_ms for one in takewhile(lambda one: one.state not in ENDS, newest_first) if one.has_failed]


def _has_new_outcome(world: World, one: Execution) -> bool:
    return (one.state in ENDS, one.failures, one.pauses) != world.outcomes.get(one, (False, 0, 0))


def _after(tick_ms: int | None, one: Execution) -> set[int | None]:
    is_repeat = one.is_replay or one.is_backfilled
    if one.state == "SUCCEEDED":
        return {tick_ms if is_repeat and tick_ms is not None and one.time_ms < tick_ms else None}
    if is_repeat and one.state == "CANCELLED":
        return {tick_ms}
    if tick_ms is not None:
        return {max(tick_ms, one.time_ms)}
    # The node looks only at recent runs for the success of a later tick, and otherwise assumes one.
    runs = one.job.executions
    may_be_outdated = len(runs) > 16 or any(
        other.is_removed or (other.state == "SUCCEEDED" and other.time_ms > one.time_ms) for other in runs
    )
    return {one.time_ms, None} if is_repeat and may_be_outdated else {one.time_ms}
