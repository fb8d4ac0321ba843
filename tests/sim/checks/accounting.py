"""Works out which occurrences of a job must have run, and which may have run.

It combines the client's record with the cluster's final state, and produces the input of `tests/checker.py`.
"""

from collections import Counter
from dataclasses import dataclass, field

from raftsched.model.transitions import ExecutionState
from raftsched.store import rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.checker import Accepted, Skip
from tests.sim.actors.handlers import FAILING, UNSURE
from tests.sim.actors.specs import MINUTE_MS, Spec
from tests.sim.checks.archive import Archive
from tests.sim.checks.due_times import TRIGGERED_AHEAD_MS
from tests.sim.checks.history import Era, History
from tests.sim.checks.ledger import JobRecord
from tests.sim.world.timeline import Violation

# The allowance for the difference between a node's clock and the replicated clock.
CLOCKS_DIFFER_MS = 5_000
REASONS = {
    execution_pb2.SKIP_REASON_OVERLAP: "OVERLAP",
    execution_pb2.SKIP_REASON_CATCH_UP: "CATCH_UP",
    execution_pb2.SKIP_REASON_CANCELLED: "CANCELLED",
    execution_pb2.SKIP_REASON_PAUSED: "PAUSED",
    execution_pb2.SKIP_REASON_START_DEADLINE: "START_DEADLINE",
    execution_pb2.SKIP_REASON_UPSTREAM: "UPSTREAM",
    execution_pb2.SKIP_REASON_NOT_NEEDED: "NOT_NEEDED",
    execution_pb2.SKIP_REASON_UPDATED: "UPDATED",
}
OVER = {ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED}
# The causes of executions that belong to a tick of the schedule.
_OF_TICKS = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE, execution_pb2.EXECUTION_CAUSE_BACKFILL)
_SKIPPING = (job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_QUEUE)
# A pseudo skip reason for an occurrence that still waits in the overlap queue of a paused job.
QUEUED = "QUEUED"


@dataclass(slots=True)
class Account:
    """Everything that is known about one job. Occurrences at or after `until_ms` need not have run."""

    record: JobRecord
    # None if the job's creation was never confirmed and the job does not exist.
    row: rows.JobRow | None
    # The job's executions by id.
    executions: dict[int, rows.ExecutionRow]
    skips: list[tuple[int, rows.SkippedRow]]
    # The scheduled times of the occurrences in the overlap queue.
    waiting: list[int]
    until_ms: int
    now_ms: int
    cancels_asked: set[int]
    archive: Archive
    history: History
    # The schedules that updates gave the job.
    eras: list[Era]
    # How long before a scheduled time the job may run, and how long after it the job may be due. `late_ms` can be
    # negative.
    early_ms: int
    late_ms: int
    # The scheduled times that must have run or been skipped, and those that may have.
    required: list[int] = field(default_factory=list)
    optional: list[int] = field(default_factory=list)
    backfilled: set[int] = field(default_factory=set)
    # The required and optional times that are not ticks of the schedule, such as triggers.
    off_schedule: list[int] = field(default_factory=list)
    # The optional times that may or may not have been ticks, because the schedule changed around them.
    unsure: set[int] = field(default_factory=set)
    # The ticks that the job or its upstreams have run a second time.
    rerun: set[int] = field(default_factory=set)
    # The executions whose tick ran again after retention had removed them.
    superseded: set[int] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.superseded = {
            number
            for number in self.executions.keys() & self.archive.executions.keys()
            if self.archive.is_superseded(number, self.executions[number], self.executions)
        }
        if not self.record.upstreams:
            self._find_ticks()
        self._find_triggered()

    def finish(self) -> None:
        """Completes the account once all its times are known. Raises Violation."""
        for status, is_excused in (
            # A cancelled execution may have started, but need not have completed.
            (ExecutionState.CANCELLED, True),
            # An execution that became a dead letter through lost leases or timeouts has no completed run either.
            (ExecutionState.DEAD_LETTER, self.record.handler in UNSURE or self.lost_any),
        ):
            if is_excused:
                self._excuse({one.scheduled_for_ms for one in self.executions.values() if one.status == status})
        self._check_cancelled()
        self._check_max_runs()

    @property
    def lost_any(self) -> bool:
        return any(one.lost_leases for one in self.executions.values())

    @property
    def lost_leases(self) -> int:
        """The number of duplicate runs to allow: one per lost lease, and some for each replay or second run
        of a tick.
        """
        replays = sum(1 for one in self.executions.values() if one.replayed_as not in (0, rows.DISCARDED))
        reruns = replays + len(self.superseded)
        return sum(one.lost_leases for one in self.executions.values()) + 8 * reruns

    @property
    def _is_cancelled(self) -> bool:
        return self.row is not None and self.row.state == rows.JOB_CANCELLED

    @property
    def sure_cancelled_ms(self) -> int | None:
        """The time after which no run of the job may start.

        None if the job was not cancelled, or if a worker may be unaware that it lost a lease.
        """
        return self.record.cancel_confirmed_ms if self._is_cancelled and not self.lost_any else None

    def accepted(self) -> Accepted:
        record, cancelled_ms = self.record, self.sure_cancelled_ms
        return Accepted(
            key=record.key,
            targets_ms=self.required,
            optional_targets_ms=self.optional,
            backfilled_ms=frozenset(self.backfilled),
            non_tick_ms=frozenset(self.off_schedule),
            uncertain_ms=frozenset(self.unsure),
            confirmed=record.confirmed_ms is not None,
            cancel_requested_ms=record.cancel_asked_ms if self._is_cancelled else None,
            # A run that starts early counts as if it started at its scheduled time.
            cancel_confirmed_ms=None if cancelled_ms is None else cancelled_ms + max(TRIGGERED_AHEAD_MS, self.early_ms),
            expected_skips=frozenset(self._expected_reasons()),
            fails=record.handler in (*FAILING, *UNSURE),
        )

    def all_skips(self, ran: set[tuple[str, int]]) -> list[Skip]:
        """Returns the recorded skips, and the executions that were cancelled before they ran.

        `ran` contains the job key and scheduled time of every run.
        """
        key = self.record.key
        found = [
            Skip(key, first, row.last_scheduled_for_ms, row.count, REASONS.get(row.reason, str(row.reason)))
            for first, row in self.skips
            if not self._was_revived(first, row)
        ]
        found += [
            Skip(key, one.scheduled_for_ms, one.scheduled_for_ms, 1, "CANCELLED")
            for one in self.executions.values()
            if one.status == ExecutionState.CANCELLED and (key, one.scheduled_for_ms) not in ran
        ]
        if self._is_paused:
            found += [Skip(key, time_ms, time_ms, 1, QUEUED) for time_ms in self.waiting]
        return found

    def _was_revived(self, first_ms: int, row: rows.SkippedRow) -> bool:
        """Whether an upstream's replay or second run revived this tick after its skip record could no
        longer be undone.
        """
        if row.reason not in (execution_pb2.SKIP_REASON_UPSTREAM, execution_pb2.SKIP_REASON_NOT_NEEDED):
            return False
        is_removed = any(first_ms == first and row == one for _, first, one in self.archive.skips)
        has_run = any(one.scheduled_for_ms == first_ms for one in self.executions.values())
        return has_run and (is_removed or first_ms in self.rerun)

    def _expected_reasons(self) -> set[str]:
        record, reasons = self.record, set()
        for settings in record.all_settings:
            if settings.overlap in _SKIPPING or settings.overlap_limit:
                reasons.add("OVERLAP")
            catches_up = settings.catch_up == job_pb2.CATCH_UP_POLICY_ALL
            if not catches_up or settings.catch_up_limit or settings.HasField("catch_up_window"):
                reasons.add("CATCH_UP")
            if record.is_pause_asked or settings.pause_after_failures:
                reasons.add("PAUSED")
            if settings.HasField("start_deadline"):
                reasons.add("START_DEADLINE")
        if record.cancel_asked_ms is not None or self._may_cancel:
            reasons.add("CANCELLED")
        if record.upstreams:
            reasons.add("NOT_NEEDED" if record.rule == job_pb2.DEPENDENCY_RULE_ANY_FAILED else "UPSTREAM")
        queues = any(settings.overlap == job_pb2.OVERLAP_POLICY_QUEUE for settings in record.all_settings)
        if self.eras or (queues and record.later_settings):
            # An update drops the occurrences of the old schedule, or of an overlap queue that it abolishes.
            reasons.add("UPDATED")
        if self._is_paused:
            reasons.add(QUEUED)
        return reasons

    @property
    def _is_paused(self) -> bool:
        return self.row is not None and self.row.state in rows.PAUSED_STATES

    @property
    def _may_cancel(self) -> bool:
        """Whether individual executions of the job may have been cancelled."""
        return self._cancels_by_itself or bool(self.cancels_asked & self.executions.keys())

    @property
    def _cancels_by_itself(self) -> bool:
        """Whether the job's settings cancel executions, through the REPLACE overlap policy or a start deadline."""
        return any(
            settings.overlap == job_pb2.OVERLAP_POLICY_REPLACE or settings.HasField("start_deadline")
            for settings in self.record.all_settings
        )

    def _excuse(self, times_ms: set[int]) -> None:
        self.optional += [target for target in self.required if target in times_ms]
        self.required = [target for target in self.required if target not in times_ms]

    def _check_max_runs(self) -> None:
        most = self.record.settings.max_runs
        if most and self._runs_of_schedule > most:
            raise Violation(f"{self.record.key} ran {self._runs_of_schedule} times, {most} were asked for")

    @property
    def _has_had_its_runs(self) -> bool:
        most = self.record.settings.max_runs
        return bool(most) and self._runs_of_schedule >= most

    @property
    def _runs_of_schedule(self) -> int:
        return sum(1 for one in self.executions.values() if not one.cause)

    def _check_cancelled(self) -> None:
        if self.record.cancel_asked_ms is not None or self._cancels_by_itself:
            return
        for number, one in self.executions.items():
            if one.status == ExecutionState.CANCELLED and number not in self.cancels_asked:
                raise Violation(f"execution {number} of {self.record.key} is cancelled, which nobody asked for")

    # --- times --------------------------------------------------------------------------------------------------------

    def _find_ticks(self) -> None:
        """Adds the ticks at which the job must run to `required`, and those at which it may run to `optional`."""
        record, row = self.record, self.row
        if not record.is_recurring:
            # A job that was already due at its creation gets the time of the node that received the request.
            due_ms = row.scheduled_for_ms if row is not None else record.due_ms
            if due_ms < (record.earliest_ms or record.due_ms):
                raise Violation(f"{record.key} was asked for at {record.due_ms} and is scheduled for {due_ms}")
            self._classify([due_ms], 0)
            return
        # Ticks that raced with the create are optional, since the receiving node chooses the first tick by its own
        # clock.
        sure_from_ms = record.confirmed_ms if record.confirmed_ms is not None else self.now_ms
        if row is not None:
            sure_from_ms = min(sure_from_ms, row.created_ms)
        assert record.spec is not None
        begin_ms, spec = record.asked_ms, record.spec
        if not spec.every_ms:
            begin_ms -= begin_ms % MINUTE_MS
        for era in self.eras:
            # Ticks up to the update belong to the schedule before the update.
            self._classify_ticks(spec, begin_ms, era.begin_ms + 1, sure_from_ms + CLOCKS_DIFFER_MS)
            if self.early_ms:
                self._classify_around_update(spec, era)
            begin_ms, spec = era.begin_ms + 1 + self.early_ms, era.spec
            sure_from_ms = max(sure_from_ms, era.begin_ms if not spec.every_ms else 0)
        self._classify_ticks(spec, begin_ms, self.now_ms + MINUTE_MS, sure_from_ms + CLOCKS_DIFFER_MS)
        self._find_backfilled([record.spec, *(era.spec for era in self.eras)])

    def _find_backfilled(self, specs: list[Spec]) -> None:
        """Adds the backfilled ticks. Raises Violation if a tick ran twice, even under overlapping backfills."""
        for start_ms, end_ms in self.record.backfills:
            for spec in specs:
                self.backfilled |= self.history.ticks_ever(spec, start_ms, end_ms)
        others = self.backfilled - {*self.required, *self.optional}
        self.optional += sorted(others)
        if self.eras or any(spec.calendars for spec in specs):
            # These times may not have been ticks under the schedule or the calendars that were in force then.
            self.off_schedule += others
        by_tick = Counter(
            one.scheduled_for_ms
            for number, one in self.executions.items()
            if one.cause in _OF_TICKS and number not in self.superseded
        )
        twice = [time_ms for time_ms, count in by_tick.items() if count > 1]
        if twice:
            raise Violation(f"{self.record.key} has several executions for {twice[:3]}")

    def _classify_ticks(self, spec: Spec, begin_ms: int, end_ms: int, after_ms: int) -> None:
        sure, maybe = self.history.ticks(spec, begin_ms, end_ms)
        self._classify(sure, after_ms)
        self.optional += maybe
        self.unsure.update(maybe)

    def _classify_around_update(self, spec: Spec, era: Era) -> None:
        """Makes the ticks just after an update optional.

        With negative jitter, the job may already have run for the old schedule's ticks, and then does not run for those
        of the new schedule.
        """
        for one in (spec, era.spec):
            sure, maybe = self.history.ticks(one, era.begin_ms + 1, era.begin_ms + self.early_ms + 1)
            self.optional += [*sure, *maybe]
            self.unsure.update(sure, maybe)

    def _classify(self, times_ms: list[int], after_ms: int) -> None:
        """Classifies times. Those after `after_ms` are required, unless the job stopped or the run ended
        before them.
        """
        before_ms = self.until_ms
        if self.row is not None and self._is_paused:
            before_ms = min(before_ms, self.row.scheduled_for_ms)
        if self.record.cancel_asked_ms is not None:
            # An occurrence that jitter still delayed at the cancel was not due yet.
            before_ms = min(before_ms, self.record.cancel_asked_ms - self.late_ms)
        if self.row is not None and (self.row.state == rows.JOB_COMPLETED or self._has_had_its_runs):
            # Nothing is required after the job's last occurrence, even if the job was cancelled later.
            before_ms = min(before_ms, self.row.scheduled_for_ms + 1)
        for time_ms in times_ms:
            (self.required if after_ms < time_ms < before_ms else self.optional).append(time_ms)

    def _find_triggered(self) -> None:
        """Adds the triggered runs. Raises Violation unless each trigger request started at most one execution."""
        confirmed = [one for one in self.record.triggers.values() if one.is_confirmed]
        unknown = len(self.record.triggers) - len(confirmed)
        known_ms = {one.scheduled_for_ms for one in confirmed}
        self.off_schedule += known_ms
        self.required += [time_ms for time_ms in known_ms if time_ms < self.until_ms]
        self.optional += known_ms
        started = [
            (number, one)
            for number, one in self.executions.items()
            if one.cause == execution_pb2.EXECUTION_CAUSE_TRIGGER
        ]
        for number, one in started:
            if one.scheduled_for_ms not in known_ms:
                unknown -= 1
                self.off_schedule.append(one.scheduled_for_ms)
                self.optional.append(one.scheduled_for_ms)
                if unknown < 0:
                    raise Violation(f"execution {number} of {self.record.key} was triggered, which nobody asked for")
        twice = len(started) - len({one.scheduled_for_ms for _, one in started})
        if twice:
            raise Violation(f"{twice} executions of {self.record.key} were triggered for the time of another")
        for trigger in confirmed:
            found = self.executions.get(trigger.execution)
            if trigger.execution and (found is None or found.scheduled_for_ms != trigger.scheduled_for_ms):
                raise Violation(f"execution {trigger.execution} of {self.record.key} was triggered and is not there")
        if unknown > 0:
            # An unconfirmed trigger may have been recorded as skipped, or may wait in the overlap queue.
            ticks = {*self.required, *self.optional}
            maybe = [first for first, row in self.skips if row.count == 1] + self.waiting
            others = [time_ms for time_ms in maybe if time_ms not in ticks]
            self.off_schedule += others
            self.optional += others
