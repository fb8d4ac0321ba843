"""The leader's background loop that computes the coming ticks of cron schedules, and replicates them.

Each schedule has a *tick table* in the state (state/memory/ticks.py). The loop proposes ExtendTicks when a table is
running out, and ReplaceTicks when a calendar or the tz database has changed. Only the leader evaluates schedules, so
all nodes use the same ticks. The loop runs on the core thread.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Protocol

from raftsched.dispatch.passed_ticks import Jump, PassedTicks
from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.schedule import TickBatch, more_ticks
from raftsched.model.zones import TZDATA, ZoneData
from raftsched.state.results import Result
from raftsched.state.rules.occurrences.calendars import cron_schedule, tick_rules
from raftsched.store.meta import meta_rows
from raftsched.store.meta.rewind_rows import RewindRow

logger = logging.getLogger(__name__)

# The most schedules with a command in flight. Evaluating one usually takes a few milliseconds of the core thread.
AT_ONCE = 8
# A *candidate* is a time that a cron expression matches, before exclusions and calendars are applied. If those reject
# most candidates, evaluating one schedule can take 100 ms. The leader sends no Raft heartbeats during a step, so a step
# ends once it has examined this many.
CANDIDATES_PER_STEP = 10_000
# The most schedules that one step reads, which takes about 5 ms; a hundred thousand tables may run out together. It is
# far more than AT_ONCE, because a step must be able to skip schedules whose ticks from an outage are still being
# counted (passed_ticks.py).
SCHEDULES_PER_STEP = 500
# Only ticks at least this far in the future are replaced. A scan must then find the jobs that wait for a replaced tick,
# and give them the new one, before the old one is due.
REPLACE_MARGIN_MS = 60_000
# The margin grows by 1 ms for every JOBS_PER_MS jobs that this scan must read, and by REPLACE_EACH_MS for each outdated
# table. Both are worst cases.
JOBS_PER_MS = 20
REPLACE_EACH_MS = 50
# A search for a schedule's next tick gives up after a bounded number of candidates. It is resumed after this time.
SEARCH_AGAIN_S = 60.0
FORGET_SEARCH_AFTER_S = 3_600.0


class ScheduleNeed(Protocol):
    """A schedule whose tick table is running out or is outdated; see state/memory/ticks.py."""

    @property
    def schedule_id(self) -> int: ...
    @property
    def schedule(self) -> command_pb2.Schedule: ...
    @property
    def last_tick_ms(self) -> int: ...
    @property
    def rules(self) -> meta_rows.TickTableRow: ...
    @property
    def early_ms(self) -> int: ...


class TickViews(MachineViews, Protocol):
    @property
    def rewind(self) -> RewindRow: ...

    def count_jobs(self) -> int: ...

    def schedules_to_extend(self, now_ms: int, limit: int) -> Sequence[ScheduleNeed]: ...

    def schedules_to_replace(self, database: str, limit: int) -> Sequence[ScheduleNeed]: ...

    def outdated_schedules(self, database: str) -> int: ...

    def find_calendar(self, namespace: str, name: str) -> bytes | None: ...


class TickLoop:
    """Extends and replaces tick tables. `LeaderDuties` calls `step` while this node leads.

    `on_result` is called when another step may have work at once. `zones` is this node's tz database.
    """

    def __init__(
        self,
        *,
        machine: TickViews,
        submit: Submit,
        clock: Clock,
        on_result: Callable[[], None],
        zones: ZoneData = TZDATA,
    ) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._on_result = on_result
        self._zones = zones
        # The schedules with a command in flight. Invariant: there are at most AT_ONCE.
        self._in_flight: set[int] = set()
        # By schedule whose last search found no tick: the time that it reached, and the monotonic time of the next
        # search.
        self._searched: dict[int, tuple[int, float]] = {}
        self._passed = PassedTicks()
        # The number of rewinds of the replicated clock, as last seen.
        self._clock_epoch = 0
        # The candidate times examined in this step, apart from those that `_passed` has examined.
        self._candidates = 0

    def step(self) -> None:
        """Proposes ticks for some of the schedules that need them. The others wait for a later step."""
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        if self._clock_epoch != self._machine.rewind.epoch:
            # The replicated clock has been rewound, so the saved progress of searching for ticks, and of counting
            # passed ticks, refers to wrong times.
            self._clock_epoch, self._searched, self._passed = self._machine.rewind.epoch, {}, PassedTicks()
        self._passed.begin_step(has_asked_for_all=not self._is_spent())
        self._candidates = 0
        # `_searched` has the schedules whose last search found no tick, each with the time of its next search. An entry
        # that is overdue by FORGET_SEARCH_AFTER_S belongs to a schedule that is no longer in use, and is dropped.
        stale_s = self._clock.monotonic() - FORGET_SEARCH_AFTER_S
        self._searched = {number: search for number, search in self._searched.items() if search[1] > stale_s}
        # The schedules in `_searched` may be skipped until their next search is due. That many more schedules are
        # fetched, so that the skipped ones cannot crowd out the others.
        for need in self._machine.schedules_to_extend(now_ms, SCHEDULES_PER_STEP + len(self._searched)):
            self._try(need, now_ms)
        for need in self._machine.schedules_to_replace(self._zones.version, AT_ONCE + len(self._searched)):
            self._try(need, now_ms)
        if self._is_spent():
            self._on_result()

    def _is_spent(self) -> bool:
        return self._candidates + self._passed.candidates >= CANDIDATES_PER_STEP

    def _try(self, need: ScheduleNeed, now_ms: int) -> None:
        try:
            self._work_on(need, now_ms)
        except InvalidField as error:
            # A schedule that was valid at its creation can be invalid here: the node that accepted it may know a time
            # zone that this node's tz database lacks.
            self._searched[need.schedule_id] = (0, self._clock.monotonic() + SEARCH_AGAIN_S)
            logger.error("cannot evaluate schedule %d here: %s", need.schedule_id, error)

    def _work_on(self, need: ScheduleNeed, now_ms: int) -> None:
        if len(self._in_flight) >= AT_ONCE or need.schedule_id in self._in_flight or self._is_spent():
            return
        searched_ms, not_before_s = self._searched.get(need.schedule_id, (0, 0.0))
        if self._clock.monotonic() < not_before_s:
            return
        schedule, version = cron_schedule(need.schedule, self._machine.find_calendar)
        rules = tick_rules(schedule, version, self._zones)
        before = meta_rows.TickTableRow(need.rules.is_final, rules.calendars_version, rules.time_zone_database)
        # A clock rewind may leave a table empty. Its ticks then start at the time to which the clock was set back.
        after_ms = need.last_tick_ms or self._machine.rewind.to_ms
        is_outdated = before != need.rules
        if is_outdated:
            after_ms = min(after_ms, now_ms + need.early_ms + self._margin_ms())
        jump: Jump | None = Jump(after_ms, 0)
        if not is_outdated:
            jump = self._passed.jump(need.schedule_id, schedule, after_ms, now_ms, self._zones)
        if jump is None:
            self._on_result()
            return
        batch = more_ticks(schedule, max(jump.after_ms, searched_ms), now_ms, zones=self._zones)
        self._candidates += batch.candidates
        if not batch.ticks_ms and not batch.is_final:
            again_s = self._clock.monotonic() + SEARCH_AGAIN_S
            self._searched[need.schedule_id] = (0 if is_outdated else batch.searched_ms, again_s)
            logger.warning("found no tick for a schedule yet", extra={"schedule": need.schedule_id})
            return
        self._searched.pop(need.schedule_id, None)
        if is_outdated:
            command = command_pb2.Command(replace_ticks=_replace(need, after_ms, batch, rules))
        else:
            command = command_pb2.Command(extend_ticks=_extend(need, batch, rules, jump.omitted))
        self._propose(need.schedule_id, batch, command)

    def _margin_ms(self) -> int:
        """Returns how far in the future the first replaced tick must be.

        Each replacement restarts the scan for jobs that wait for a changed tick, and that scan must finish before then.
        """
        schedules = self._machine.outdated_schedules(self._zones.version)
        return REPLACE_MARGIN_MS + self._machine.count_jobs() // JOBS_PER_MS + schedules * REPLACE_EACH_MS

    def _propose(self, schedule_id: int, batch: TickBatch, command: command_pb2.Command) -> None:
        self._in_flight.add(schedule_id)

        def on_result(_result: Result) -> None:
            self._in_flight.discard(schedule_id)
            self._on_result()

        self._submit(command, 1 + len(batch.ticks_ms), on_result)


def _extend(
    need: ScheduleNeed, batch: TickBatch, rules: command_pb2.TickRules, omitted: int
) -> command_pb2.ExtendTicks:
    return command_pb2.ExtendTicks(
        schedule=need.schedule_id,
        after_ms=need.last_tick_ms,
        ticks_ms=batch.ticks_ms,
        final=batch.is_final,
        rules=rules,
        omitted=omitted,
    )


def _replace(
    need: ScheduleNeed, after_ms: int, batch: TickBatch, rules: command_pb2.TickRules
) -> command_pb2.ReplaceTicks:
    return command_pb2.ReplaceTicks(
        schedule=need.schedule_id,
        replaced=command_pb2.TickRules(
            time_zone_database=need.rules.time_zone_database, calendars_version=need.rules.calendars_version
        ),
        after_ms=after_ms,
        ticks_ms=batch.ticks_ms,
        final=batch.is_final,
        rules=rules,
    )
