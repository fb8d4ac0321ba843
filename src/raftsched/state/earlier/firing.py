"""Fires jobs in the order of level 1."""

from collections.abc import Callable, Sequence
from itertools import chain
from operator import itemgetter

from raftsched.state.context import ApplyContext, grouped
from raftsched.state.memory.catalog import Profile, Schedule
from raftsched.state.rules.firing.fire_batch import Batch, DueJobs
from raftsched.store import keys, rows

# Level 1 takes this for the size of a busy worker's lease.
_LEASED_TOGETHER = 1_000

_FireRecurring = Callable[[ApplyContext, Profile, Schedule, DueJobs, Batch], None]


def fire_by_profile(context: ApplyContext, found: DueJobs, batch: Batch, fire_recurring: _FireRecurring) -> None:
    """Only one-offs that follow each other share a batch across profiles."""
    one_offs: list[tuple[bytes, Sequence[int]]] = []

    def fire_one_offs() -> None:
        if one_offs:
            batch.add_one_offs(found.some(_of_level_1(one_offs)))
            one_offs.clear()

    for label, same in grouped([job_row[rows.JOB_PROFILE_AND_SCHEDULE] for job_row in found.rows], range(len(found))):
        profile, schedule = context.catalog.profile(label[: keys.SMALL_ID_BYTES]), label[keys.SMALL_ID_BYTES :]
        if profile.fires_in_batches and schedule == rows.NO_SCHEDULE:
            if same := batch.never_run(found, same) if profile.skips_overlap else same:
                one_offs.append((profile.lane, same))
            continue
        fire_one_offs()
        jobs = found.some(same)
        if profile.fires_in_batches:
            fire_recurring(context, profile, context.catalog.schedule(schedule), jobs, batch)
        else:
            batch.add_singly(jobs)
    fire_one_offs()


def _of_level_1(groups: Sequence[tuple[bytes, Sequence[int]]]) -> Sequence[int]:
    """The new order of jobs, given each lane with its positions. Lanes take turns of their share of one lease."""
    if len(groups) == 1:
        ((_, jobs),) = groups
        return jobs
    each = max(1, _LEASED_TOGETHER // len(groups))
    parts = [(at, lane, jobs[at : at + each]) for lane, jobs in groups for at in range(0, len(jobs), each)]
    parts.sort(key=itemgetter(0, 1))
    return list(chain.from_iterable([jobs for _, _, jobs in parts]))
