"""Fires jobs in the orders of levels 1 and 2, which decide the ids of executions."""

from collections.abc import Callable, Sequence
from itertools import chain
from operator import itemgetter

from raftsched.model import levels
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.memory.catalog import Profile, Schedule
from raftsched.state.rules.firing import fire_order
from raftsched.state.rules.firing.fire_batch import Batch, DueJobs
from raftsched.store import keys, rows

# Level 1 takes this for the size of a busy worker's lease.
_LEASED_TOGETHER = 1_000

_FireRecurring = Callable[[ApplyContext, Profile, Schedule, DueJobs, Batch], None]


class NumberedAsTheyCome(Batch):
    """Gives each group of jobs its ids at once."""

    # The places of the next group's jobs in the order of their ids; empty: as they come.
    _order: Sequence[int] = ()

    def add(self, jobs: DueJobs, heads: Sequence[bytes], state: bytes, ticks: bytes) -> None:
        super().add(jobs, heads, state, ticks)
        self._number(jobs.lanes, self._order or range(len(jobs)))
        self._order = ()

    def fire(
        self, context: ApplyContext, found: DueJobs, profiles: Sequence[Profile], recurring: _FireRecurring
    ) -> None:
        """Level 2 orders each schedule and set of rules by itself. `profiles` has each job's."""
        if context.level < levels.LEVEL_2:
            _fire_by_profile(context, found, self, recurring)
            return
        any_has_run = max(found.rows)[rows.JOB_LAST_EXECUTION] != keys.NO_EXECUTION
        kinds = [(one.firing, job_row[rows.JOB_SCHEDULE]) for one, job_row in zip(profiles, found.rows, strict=True)]
        for _, alike in found.by(kinds):
            order, job_row = fire_order.as_leased(context, alike.lanes), alike.rows[0]
            profile, schedule = context.catalog.profile(job_row[rows.JOB_PROFILE]), job_row[rows.JOB_SCHEDULE]
            if not profile.fires_in_batches:
                self.add_singly(alike)
            elif schedule != rows.NO_SCHEDULE:
                recurring(context, profile, context.catalog.schedule(schedule), alike.some(order), self)
            elif profile.skips_overlap and any_has_run:
                self.add_one_offs(alike.some(self.never_run(alike, order)))
            else:
                self._order = order
                self.add_one_offs(alike)


def _fire_by_profile(context: ApplyContext, found: DueJobs, batch: Batch, fire_recurring: _FireRecurring) -> None:
    """At level 1, only one-offs that follow each other share a batch across profiles."""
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
