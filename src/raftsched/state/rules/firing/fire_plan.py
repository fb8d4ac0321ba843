"""Decides, for all due jobs of one Fire, which tick runs and which comes next, and records the ticks that are skipped.

This is the fast path of firing. Punctual jobs are decided by array operations, whatever their schedules and settings.
It also covers the two cases that can hit millions of jobs at once under the default policies: missed ticks after an
outage, and a previous run that is unfinished. And it covers all late jobs whose catch-up policy skips nothing: if those
cost several times as much as punctual ones, a busy cluster that has fallen behind would never catch up. All else is
left to fire_singly.py, with which this path must agree.
"""

from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import compress, repeat
from operator import not_
from typing import NamedTuple

import numpy as np

from raftsched.model.limits import MISSED_AFTER_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.profile_columns import ProfileColumns, Traits
from raftsched.state.memory.ticks import Timetable
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.occurrences import catch_up, ran_ahead, skipped, start_deadline, turns
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Mask
from raftsched.store.jobs import job_table
from raftsched.store.jobs.job_heads import JobHeads
from raftsched.v1 import execution_pb2

# Whether an execution is unfinished, indexed by its status byte. Status 0 means that retention has removed it.
_IS_UNFINISHED = np.array([status != 0 and status not in IS_TERMINAL for status in range(256)])


class _TickDecision(NamedTuple):
    """Which tick fires, and which comes next (0: unknown). The `passed` ticks up to `passed_last_ms` are skipped."""

    fire_ms: int
    next_ms: int
    passed: int
    passed_last_ms: int


class FirePlan:
    """What happens to each due job. All arrays are parallel to the heads, and only the constructor changes them.

    Invariant: nothing has been recorded for a job that `fires_singly`, and the later fields do not apply to it.
    """

    def __init__(self, context: ApplyContext, heads: JobHeads, profiles: ProfileColumns, due_ms: Ints) -> None:
        self._context, self._heads, self._profiles = context, heads, profiles
        self._timetables: dict[int, Timetable] = {}
        self.due_ms = due_ms
        self.recurs: Mask = heads.records["schedule"].astype(np.bool_)
        self.fires_singly = np.zeros(due_ms.size, np.bool_)
        # The scheduled time of the occurrence.
        self.fire_ms = heads["scheduled_for_ms"]
        # The job's fixed offset from its ticks to their due times. It may be negative.
        self.jitter_ms = due_ms - self.fire_ms
        # The tick after `fire_ms`; 0 if there is none, or if the leader has not computed it yet.
        self.next_ms = np.zeros(due_ms.size, np.int64)
        # The time to which `catch_up_interval` postpones `next_ms`; 0 if it does not.
        self.paced_ms = np.zeros(due_ms.size, np.int64)
        # Whether the occurrence is skipped: because it has `_expired`, or else because an earlier run is unfinished.
        self.is_skipped = np.zeros(due_ms.size, np.bool_)
        # Whether the start deadline of `fire_ms` has passed.
        self._expired = np.zeros(due_ms.size, np.bool_)
        # Whether the job is late, but handles `fire_ms` and then `next_ms`, which may be due already.
        self.runs_in_turn = np.zeros(due_ms.size, np.bool_)
        # Whether the job has a start deadline, `max_runs`, or an overlap policy that lists its unfinished executions.
        self.needs_tracking = self._having(lambda traits: not traits.fires_in_batches)

        if True in self.needs_tracking.tobytes():
            self._check_tracking_policies()
        if True in (heads.records["last_execution"] != 0).tobytes() or context.tracked:
            self._find_overlaps()
        if context.deferring:
            self.fires_singly |= self._among(context.deferring)
        if True in self.recurs.tobytes():
            self._find_ticks()
            self._record_skips()

    def _check_tracking_policies(self) -> None:
        context, chosen = self._context, self.needs_tracking
        profiles = self._settings(chosen)
        jobs, ticks_ms = arrays.as_keys(self._heads.ids[chosen]), self.fire_ms[chosen].tolist()
        self.fires_singly[chosen] = [*map(fire_singly.needs_decision, repeat(context), profiles, jobs)]
        self._expired[chosen] = [*map(start_deadline.has_passed, repeat(context), profiles, ticks_ms, repeat(0))]
        if True in self._expired.tobytes():
            self.is_skipped |= self._expired
            self.fires_singly |= self._expired & ~self.recurs

    def _find_overlaps(self) -> None:
        skips, last = self._having(lambda traits: traits.skips_overlap), self._heads["last_execution"]
        has_run = skips & (last != 0)
        # A one-off that was triggered before its time runs again, so it may get two unfinished executions.
        self.fires_singly |= has_run & ~self.recurs
        if np.count_nonzero(asked := has_run & self.recurs):
            self.is_skipped[asked] |= _IS_UNFINISHED[self._context.executions.statuses(last[asked])]
        if self._context.tracked:
            # Usually only the newest execution can be unfinished. These jobs have an older one, as after a replay.
            self.is_skipped |= skips & self.recurs & self._among(self._context.tracked)

    def _find_ticks(self) -> None:
        """Sets `next_ms` of the recurring jobs, and `fire_ms` of the late ones, unless they must fire singly."""
        context = self._context
        if context.successors:
            # The overlap policy of a job that has replaced another also counts the runs of its predecessor.
            self.fires_singly |= self.recurs & self._among(context.successors)
        # The next due time is derived from `jitter_ms`, which is wrong if `catch_up_interval` has postponed the job.
        if np.count_nonzero(is_paced := self._having(lambda traits: traits.catch_up_interval_ms > 0)):
            is_paced &= self.recurs & (self._having(lambda traits: traits.jitter_ms > 0) | (self.jitter_ms != 0))
            jobs = self._heads.ids[is_paced].tolist()
            self.jitter_ms[is_paced] = [*map(Profile.jitter_of, self._settings(is_paced), jobs)]
        if any(traits.runs_missed_ticks for traits in self._profiles.counts) and turns.are_taken(context):
            self._find_turns()
        # It is also wrong if a negative due time was raised to 0.
        self.fires_singly |= self.recurs & (self.due_ms == 0)
        ticking = self.recurs & ~self.fires_singly
        self.next_ms[ticking] = context.ticks.next_ticks.after(self._heads["schedule"][ticking], self.fire_ms[ticking])

        # A job is *behind* if its next tick is due too. It is *irregular* if `fire_ms` may not be the tick to run: it
        # is behind, its next tick is unknown, or this tick may have run before the clock was set back.
        is_behind = (self.next_ms != 0) & (self.next_ms + self.jitter_ms <= context.now_ms)
        is_missed = context.now_ms - self.due_ms > MISSED_AFTER_MS
        is_irregular = is_behind | (self.next_ms == 0)
        if context.rewind.epoch:
            is_irregular |= self.fire_ms <= context.rewind.ran_until_ms
        # `_catch_up` implements only the default policy, which runs the latest tick.
        is_late = self._having(lambda traits: not traits.fires_latest_only) & (is_behind | is_missed)
        is_late = ticking & (is_late | is_paced)
        if True in is_late.tobytes():
            # Without an interval, fire_singly.py skips the following due ticks too, as one range.
            is_left = self.is_skipped & is_behind & self._having(lambda traits: not traits.catch_up_interval_ms)
            self._run_in_turn(is_late & (self.next_ms != 0) & ~is_left)
            ticking &= ~self.runs_in_turn
        self.fires_singly |= ticking & is_late
        # The tracking policies were checked for `fire_ms`, and may decide otherwise for a later tick.
        self.fires_singly |= ticking & self.needs_tracking & is_irregular
        if np.count_nonzero(late := ticking & is_irregular & ~self.fires_singly):
            self._catch_up(late)

    def _find_turns(self) -> None:
        """Sets `fires_singly` for the jobs whose tick has waited its turn, or may have to; see occurrences/turns.py."""
        chosen, own_ms = self.recurs & self._having(lambda traits: traits.runs_missed_ticks), self.fire_ms.copy()
        if np.count_nonzero(jittered := chosen & self._having(lambda traits: traits.jitter_ms > 0)):
            jobs, ticks_ms = self._heads.ids[jittered].tolist(), self.fire_ms[jittered].tolist()
            own_ms[jittered] = [*map(Profile.due_ms, self._settings(jittered), jobs, ticks_ms)]
        has_waited = (own_ms != self.due_ms) & self._having(lambda traits: not traits.catch_up_interval_ms)
        may_wait = self.is_skipped & ~self._expired & (self._context.now_ms - own_ms > MISSED_AFTER_MS)
        self.fires_singly |= chosen & (has_waited | may_wait)

    def _run_in_turn(self, late: Mask) -> None:
        """Sets `runs_in_turn` for those of the late jobs whose catch-up policy skips no tick."""
        context, heads, count = self._context, self._heads, cache(self._count_due_ticks)
        self.runs_in_turn[late] = [
            (most := catch_up.ticks_in_turn(context, settings, packed_job, tick_ms, context.now_ms - jitter_ms)) > 0
            and 0 < count(schedule, tick_ms, context.now_ms - jitter_ms) <= most
            for settings, (packed_job, schedule, tick_ms, jitter_ms) in zip(
                self._settings(late), self._each(late), strict=True
            )
        ]
        chosen = self.runs_in_turn
        catch_up.advanced_many(
            context, heads["schedule"][chosen], heads.ids[chosen], (self.next_ms + self.jitter_ms)[chosen]
        )
        if np.count_nonzero(paced := chosen & self._having(lambda traits: traits.catch_up_interval_ms > 0)):
            self._pace(paced)

    def _pace(self, chosen: Mask) -> None:
        """Sets `paced_ms` of jobs with a `catch_up_interval`, and stores it in place of the earlier one."""
        context, writer = self._context, self._context.writer
        due_ms, next_ms = ((ticks_ms + self.jitter_ms)[chosen].tolist() for ticks_ms in (self.fire_ms, self.next_ms))
        paced_ms = [*map(partial(catch_up.paced_ms, context), self._settings(chosen), due_ms, next_ms)]
        self.paced_ms[chosen] = paced_ms
        extras = [keys.extra(packed_job, keys.EXTRA_PACED) for packed_job in arrays.as_keys(self._heads.ids[chosen])]
        writer.delete_each(writer.tables.extras, [*compress(extras, map(not_, paced_ms))])
        values = [keys.pack_id(time_ms) for time_ms in paced_ms if time_ms]
        writer.put_each(writer.tables.extras, [*compress(extras, paced_ms)], values)

    def _count_due_ticks(self, schedule: int, tick_ms: int, until_ms: int) -> int:
        """Counts the ticks from `tick_ms`, which has a known successor, up to `until_ms`.

        Returns 0 if the tick table does not show their number or lacks the next one, or if `tick_ms` may have run
        before the clock was set back.
        """
        timetable = self._timetable(schedule)
        if not timetable.holds(tick_ms) or ran_ahead.any_has_run(self._context, tick_ms):
            return 0
        if not timetable.is_interval and timetable.omitted(tick_ms, timetable.after(tick_ms) or 0):
            return 0
        latest_ms, _, later = timetable.latest(tick_ms, until_ms)
        return 0 if timetable.is_cut_off(latest_ms, until_ms) else 1 + later

    def _catch_up(self, chosen: Mask) -> None:
        """Moves jobs to their latest due tick, and records the ticks that they pass."""
        context, decide = self._context, cache(self._decide)
        fire_ms, next_ms = [], []
        for packed_job, schedule, tick_ms, jitter_ms in self._each(chosen):
            decision = decide(schedule, tick_ms, context.now_ms - jitter_ms)
            fire_ms.append(decision.fire_ms if decision else -1)
            next_ms.append(decision.next_ms if decision else 0)
            if decision and decision.passed:
                timetable, last_ms = self._timetable(schedule), decision.passed_last_ms
                skipped.record_passed(
                    context, timetable, packed_job, tick_ms, last_ms, decision.passed, jitter_ms=jitter_ms
                )
        self.fire_ms[chosen], self.next_ms[chosen] = fire_ms, next_ms
        self.fires_singly |= self.fire_ms < 0

    def _decide(self, schedule: int, tick_ms: int, until_ms: int) -> _TickDecision | None:
        """Returns the decision that leads from `tick_ms` to the latest tick up to `until_ms`.

        Returns None if the tick table does not show which tick is the latest or how many are skipped, or if that tick
        may have run before the clock was set back.
        """
        timetable = self._timetable(schedule)
        fire_ms, before_ms, passed = timetable.latest(tick_ms, until_ms)
        next_ms = timetable.after(fire_ms)
        if (next_ms is None and timetable.is_cut_off(fire_ms, until_ms)) or not timetable.holds(tick_ms):
            return None
        if ran_ahead.any_has_run(self._context, fire_ms) or (next_ms and timetable.omitted(fire_ms, next_ms)):
            return None
        return _TickDecision(fire_ms, next_ms or 0, passed, before_ms)

    def _record_skips(self) -> None:
        if np.count_nonzero(chosen := self.is_skipped & ~self.fires_singly):
            context, reason = self._context, execution_pb2.SKIP_REASON_OVERLAP
            for packed_job, schedule, tick_ms, _ in self._each(chosen & ~self._expired):
                skipped.record(context, self._timetable(schedule), packed_job, reason, tick_ms, tick_ms, 1)
            for packed_job, _, tick_ms, _ in self._each(chosen & self._expired):
                job_row = job_table.get_all(context.writer, [packed_job])[0]
                start_deadline.skip_unfired(context, packed_job, job_row, tick_ms, fire_singly.OF_SCHEDULE)

    def _each(self, chosen: Mask) -> Iterator[tuple[bytes, int, int, int]]:
        """Returns the packed id, the schedule, `fire_ms` and `jitter_ms` of each chosen job."""
        return zip(
            arrays.as_keys(self._heads.ids[chosen]),
            self._heads["schedule"][chosen].tolist(),
            self.fire_ms[chosen].tolist(),
            self.jitter_ms[chosen].tolist(),
            strict=True,
        )

    def _settings(self, chosen: Mask) -> list[Profile]:
        return self._profiles.take(chosen.nonzero()[0]).settings()

    def _having(self, condition: Callable[[Traits], bool]) -> Mask:
        if not any(map(condition, self._profiles.counts)):
            return np.zeros(self.due_ms.size, np.bool_)
        return self._profiles.each(condition).astype(np.bool_)

    def _among(self, packed_jobs: set[bytes]) -> Mask:
        return np.frombuffer(bytes(map(packed_jobs.__contains__, arrays.as_keys(self._heads.ids))), np.bool_)

    def _timetable(self, schedule: int) -> Timetable:
        if schedule not in self._timetables:
            context = self._context
            self._timetables[schedule] = context.ticks.timetable(context.catalog.schedule(keys.pack_small_id(schedule)))
        return self._timetables[schedule]
