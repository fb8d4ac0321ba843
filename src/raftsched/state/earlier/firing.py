"""Implements Fire as cluster levels 1 and 2 run it.

The order in which jobs fire determines their executions' ids, and so the stored bytes. Each level must therefore keep
its order. Below, a profile is the interned settings that jobs share, and a lane is the subqueue of ready executions
with one queue, priority, tenant, handler and concurrency key.
"""

from collections.abc import Sequence
from itertools import chain
from operator import itemgetter

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.earlier import due_order, fire, fire_order
from raftsched.state.earlier.fire_batch import Batch, DueJobs
from raftsched.state.results import Fired
from raftsched.store import rows
from raftsched.store.earlier.due_rows import Taken

# The size that level 1 assumes for a busy worker's lease block; see `_interleave_lanes`.
_LEASED_TOGETHER = 1_000


def apply_fire_at_level_1(context: ApplyContext, command: command_pb2.Fire) -> Fired:
    return fire.fire_with(context, command, due_order.take, _EagerlyNumberedBatch, _fire_by_profile)


def apply_fire_at_level_2(context: ApplyContext, command: command_pb2.Fire) -> Fired:
    return fire.fire_with(context, command, due_order.take_merged, _EagerlyNumberedBatch, _fire_by_rules)


class _EagerlyNumberedBatch(Batch):
    """A batch that assigns execution ids to each group of jobs as it is added, instead of to all jobs at the end."""

    # The positions of the next group's jobs, in the order in which they get their ids. Empty keeps the given order.
    order: Sequence[int] = ()

    def add(self, jobs: DueJobs, heads: Sequence[bytes], state: bytes, ticks: bytes) -> None:
        super().add(jobs, heads, state, ticks)
        self._number(jobs.lanes, self.order or range(len(jobs)))
        self.order = ()


def _fire_by_rules(context: ApplyContext, taken: Taken, batch: _EagerlyNumberedBatch) -> None:
    """Fires jobs in the order of level 2: groups them by schedule and policies, and orders each group separately."""
    found, profiles, any_has_run = fire.read_jobs(context, taken)
    kinds = [(one.firing, job_row[rows.JOB_SCHEDULE]) for one, job_row in zip(profiles, found.rows, strict=False)]
    for _, alike in found.by(kinds):
        order, job_row = fire_order.as_leased(context, alike.lanes), alike.rows[0]
        profile, schedule = context.catalog.profile(job_row[rows.JOB_PROFILE]), job_row[rows.JOB_SCHEDULE]
        if not profile.fires_in_batches:
            batch.add_singly(alike)
        elif schedule != rows.NO_SCHEDULE:
            fire.fire_recurring(context, profile, context.catalog.schedule(schedule), alike.some(order), batch)
        elif profile.skips_overlap and any_has_run:
            batch.add_one_offs(alike.some(batch.never_run(alike, order)))
        else:
            batch.order = order
            batch.add_one_offs(alike)


def _fire_by_profile(context: ApplyContext, taken: Taken, batch: Batch) -> None:
    """Fires jobs in the order of level 1: profile by profile, combining only adjacent groups of one-off jobs."""
    found, _, _ = fire.read_jobs(context, taken)
    one_offs: list[tuple[bytes, Sequence[int]]] = []

    def fire_one_offs() -> None:
        if one_offs:
            batch.add_one_offs(found.some(_interleave_lanes(one_offs)))
            one_offs.clear()

    kinds = [(job_row[rows.JOB_PROFILE], job_row[rows.JOB_SCHEDULE]) for job_row in found.rows]
    for (profile_key, schedule), same in grouped(kinds, range(len(found))):
        profile = context.catalog.profile(profile_key)
        if profile.fires_in_batches and schedule == rows.NO_SCHEDULE:
            if same := batch.never_run(found, same) if profile.skips_overlap else same:
                one_offs.append((profile.lane, same))
            continue
        fire_one_offs()
        jobs = found.some(same)
        if profile.fires_in_batches:
            fire.fire_recurring(context, profile, context.catalog.schedule(schedule), jobs, batch)
        else:
            batch.add_singly(jobs)
    fire_one_offs()


def _interleave_lanes(groups: Sequence[tuple[bytes, Sequence[int]]]) -> Sequence[int]:
    """Returns the jobs' positions in firing order, given each lane with the positions of its jobs.

    The lanes are interleaved round-robin, in chunks of _LEASED_TOGETHER divided by the number of lanes. A lease of that
    size, which takes equally from each lane, then gets consecutive ids.
    """
    if len(groups) == 1:
        ((_, jobs),) = groups
        return jobs
    each = max(1, _LEASED_TOGETHER // len(groups))
    parts = [(at, lane, jobs[at : at + each]) for lane, jobs in groups for at in range(0, len(jobs), each)]
    parts.sort(key=itemgetter(0, 1))
    return list(chain.from_iterable([jobs for _, _, jobs in parts]))
