"""The leader's background loop that computes the coming ticks of cron schedules, and replicates them.

Each schedule has a *tick table* in the state (state/memory/ticks.py). The loop proposes ExtendTicks when a table is
running out, and ReplaceTicks when a calendar or the tz database has changed. Only the leader evaluates schedules, so
all nodes use the same ticks. The loop runs on the core thread.

After an outage the loop jumps over the ticks that no job can run: it counts them, and omits them from the table. The
tables that end earliest go first, so every schedule makes its jump before any gets more ticks near the present.
"""

import logging
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from raftsched.dispatch.ports import MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, MINUTE_MS, SECOND_MS
from raftsched.model.recurrence import CronSchedule, start_offset_s
from raftsched.model.schedule import EXTEND_TICKS, MIN_TICKS, TickBatch, more_ticks
from raftsched.model.tick_range import TickRange
from raftsched.model.zones import TZDATA, ZoneData
from raftsched.raft.ports import Clock
from raftsched.state.memory.ticks import ScheduleNeed
from raftsched.state.results import Result
from raftsched.state.rules.occurrences.calendars import cron_schedule, tick_rules
from raftsched.store.meta import meta_rows
from raftsched.store.meta.rewind_rows import RewindRow

logger = logging.getLogger(__name__)

# No further command is proposed while those in flight have AT_ONCE * EXTEND_TICKS ticks in total, or while
# SCHEDULES_IN_FLIGHT commands are in flight.
AT_ONCE = 8
SCHEDULES_IN_FLIGHT = 128
# A *candidate* is a time that a cron expression matches, before exclusions and calendars are applied. If those reject
# most candidates, evaluating one schedule can take 100 ms. The leader sends no Raft heartbeats during a poll, so a poll
# ends once it has examined this many.
CANDIDATES_PER_POLL = 10_000
# One jump covers at most this time, which bounds the work of counting. A longer outage takes several commands.
JUMP_MAX_MS = 400 * DAY_MS
# The command that jumps over an outage adds only about a minute of future ticks, plus this many. A full batch would
# delay the other schedules.
TICKS_AFTER_JUMP = 12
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


class _Jump(NamedTuple):
    """How a table continues: with up to `limit` ticks after `after_ms`. The other fields are those of ExtendTicks."""

    after_ms: int
    limit: int = EXTEND_TICKS
    omitted: int = 0
    before_omitted_ms: int = 0


class TickViews(MachineViews, Protocol):
    @property
    def rewind(self) -> RewindRow: ...

    def count_jobs(self) -> int: ...

    def schedules_to_extend(self, now_ms: int, limit: int) -> Sequence[ScheduleNeed]: ...

    def schedules_to_replace(self, database: str, limit: int) -> Sequence[ScheduleNeed]: ...

    def outdated_schedules(self, database: str) -> int: ...

    def find_calendar(self, namespace: str, name: str) -> bytes | None: ...


class TickLoop:
    """Extends and replaces tick tables. `LeaderDuties` calls `poll` while this node leads.

    `on_result` is called when another poll may have work at once. `zones` is this node's tz database.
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
        # By schedule with a command in flight: the number of ticks in that command.
        self._in_flight: dict[int, int] = {}
        # By schedule whose last search found no tick: the time that it reached, and the monotonic time of the next
        # search.
        self._searched: dict[tuple[int, bytes], tuple[int, float]] = {}
        # The number of rewinds of the replicated clock, as last seen.
        self._clock_epoch = 0
        # The candidate times examined in this poll.
        self._candidates = 0

    def poll(self) -> None:
        """Proposes ticks for some of the schedules that need them. The others wait for a later poll."""
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        if self._clock_epoch != self._machine.rewind.epoch:
            # The replicated clock has been rewound, so the saved progress of searching for ticks refers to wrong times.
            self._clock_epoch, self._searched = self._machine.rewind.epoch, {}
        if self._is_full():
            return
        self._candidates = 0
        # `_searched` has the schedules whose last search found no tick, each with the time of its next search. An entry
        # that is overdue by FORGET_SEARCH_AFTER_S belongs to a schedule that is no longer in use, and is dropped.
        stale_s = self._clock.monotonic() - FORGET_SEARCH_AFTER_S
        self._searched = {key: search for key, search in self._searched.items() if search[1] > stale_s}
        # The schedules in `_searched` may be skipped until their next search is due. That many more schedules are
        # fetched, so that the skipped ones cannot crowd out the others.
        for need in self._machine.schedules_to_extend(now_ms, SCHEDULES_IN_FLIGHT + len(self._searched)):
            self._try(need, now_ms)
        for need in self._machine.schedules_to_replace(self._zones.version, AT_ONCE + len(self._searched)):
            self._try(need, now_ms)
        if self._is_spent():
            self._on_result()

    def _is_spent(self) -> bool:
        return self._candidates >= CANDIDATES_PER_POLL

    def _is_full(self) -> bool:
        return len(self._in_flight) >= SCHEDULES_IN_FLIGHT or sum(self._in_flight.values()) >= AT_ONCE * EXTEND_TICKS

    def _try(self, need: ScheduleNeed, now_ms: int) -> None:
        try:
            self._work_on(need, now_ms)
        except InvalidField as error:
            # A schedule that was valid at its creation can be invalid here: the node that accepted it may know a time
            # zone that this node's tz database lacks.
            self._searched[_identity(need)] = (0, self._clock.monotonic() + SEARCH_AGAIN_S)
            logger.error("cannot evaluate schedule %d here: %s", need.schedule_id, error)

    def _work_on(self, need: ScheduleNeed, now_ms: int) -> None:
        if need.schedule_id in self._in_flight or self._is_spent() or self._is_full():
            return
        searched_ms, not_before_s = self._searched.get(_identity(need), (0, 0.0))
        if self._clock.monotonic() < not_before_s:
            return
        schedule, version = cron_schedule(need.schedule, self._machine.find_calendar)
        rules = tick_rules(schedule, version, self._zones)
        if (offset_s := start_offset_s(need.schedule)) is not None:
            rules.start_offset_s = offset_s
        before = meta_rows.TickTableRow(need.rules.is_final, rules.calendars_version, rules.time_zone_database)
        # A clock rewind may leave a table empty. Its ticks then start at the time to which the clock was set back.
        after_ms = need.last_tick_ms or self._machine.rewind.to_ms
        is_outdated = before != need.rules
        if is_outdated:
            after_ms = min(after_ms, now_ms + need.early_ms + self._margin_ms())
            # ReplaceTicks cannot omit ticks. After an outage it therefore adds only MIN_TICKS ticks, and leaves the
            # jump to the next ExtendTicks.
            jump = _Jump(after_ms, MIN_TICKS if after_ms < self._machine.now_ms else EXTEND_TICKS)
        else:
            jump = self._jump(need, schedule, max(after_ms, searched_ms))
        batch = more_ticks(schedule, max(jump.after_ms, searched_ms), now_ms, limit=jump.limit, zones=self._zones)
        self._candidates += batch.candidates
        if not batch.ticks_ms and not batch.is_final:
            again_s = self._clock.monotonic() + SEARCH_AGAIN_S
            self._searched[_identity(need)] = (0 if is_outdated else batch.searched_ms, again_s)
            logger.warning("found no tick for a schedule yet", extra={"schedule": need.schedule_id})
            return
        self._searched.pop(_identity(need), None)
        if is_outdated:
            command = command_pb2.Command(replace_ticks=_replace(need, after_ms, batch, rules))
        else:
            command = command_pb2.Command(extend_ticks=_extend(need, batch, rules, jump))
        self._propose(need.schedule_id, batch, command)

    def _jump(self, need: ScheduleNeed, schedule: CronSchedule, after_ms: int) -> _Jump:
        """Decides which ticks after `after_ms` to omit; state/rules/occurrences/outages.py has the rules."""
        # The jump never passes the replicated clock, by which the jobs fire. This node's own clock may be ahead of it.
        until_ms = min(self._machine.now_ms, need.pin_ms, after_ms + JUMP_MAX_MS)
        if not 0 < after_ms < until_ms:
            return _Jump(after_ms)
        passed = TickRange(schedule, after_ms, until_ms, self._zones)
        self._candidates += passed.cost
        # The table also gets the newest tick that no job can run, because the range of ticks that a job records as
        # skipped ends there.
        old = passed.count_until(until_ms - need.lookback.jitter_ms) - need.lookback.ticks - 1
        wanted = len(passed) + TICKS_AFTER_JUMP + (len(passed) - passed.count_until(until_ms - MINUTE_MS))
        if old <= 1:
            return _Jump(after_ms, min(wanted, EXTEND_TICKS))
        count = min(wanted - old, EXTEND_TICKS)
        return _Jump(passed[old] - SECOND_MS, count, omitted=old - 1, before_omitted_ms=passed[0])

    def _margin_ms(self) -> int:
        """Returns how far in the future the first replaced tick must be.

        Each replacement restarts the scan for jobs that wait for a changed tick, and that scan must finish before then.
        """
        schedules = self._machine.outdated_schedules(self._zones.version)
        return REPLACE_MARGIN_MS + self._machine.count_jobs() // JOBS_PER_MS + schedules * REPLACE_EACH_MS

    def _propose(self, schedule_id: int, batch: TickBatch, command: command_pb2.Command) -> None:
        self._in_flight[schedule_id] = len(batch.ticks_ms)

        def on_result(_result: Result) -> None:
            self._in_flight.pop(schedule_id, None)
            self._on_result()

        self._submit(command, 1 + len(batch.ticks_ms), on_result)


def _identity(need: ScheduleNeed) -> tuple[int, bytes]:
    """The id alone may have been that of a removed schedule."""
    return need.schedule_id, need.schedule.SerializeToString()


def _extend(need: ScheduleNeed, batch: TickBatch, rules: command_pb2.TickRules, jump: _Jump) -> command_pb2.ExtendTicks:
    return command_pb2.ExtendTicks(
        schedule=need.schedule_id,
        definition=need.schedule,
        after_ms=need.last_tick_ms,
        ticks_ms=batch.ticks_ms,
        final=batch.is_final,
        rules=rules,
        omitted=jump.omitted,
        before_omitted_ms=jump.before_omitted_ms,
    )


def _replace(
    need: ScheduleNeed, after_ms: int, batch: TickBatch, rules: command_pb2.TickRules
) -> command_pb2.ReplaceTicks:
    return command_pb2.ReplaceTicks(
        schedule=need.schedule_id,
        definition=need.schedule,
        replaced=command_pb2.TickRules(
            time_zone_database=need.rules.time_zone_database, calendars_version=need.rules.calendars_version
        ),
        after_ms=after_ms,
        ticks_ms=batch.ticks_ms,
        final=batch.is_final,
        rules=rules,
    )
