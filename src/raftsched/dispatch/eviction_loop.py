"""The leader's background loop for the size budget: measures the state, and proposes Evict while it is too large.

While the state exceeds its budget, the loop surveys the history, works off a plan (model/size_budget.py), and pauses.
Each Evict is one *slice*, and the state is measured again after each. The loop runs on the core thread.
"""

import math
from collections.abc import Callable
from functools import partial

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model.retention import RetentionSettings
from raftsched.model.size_budget import STAGES, WARNING_PERCENT, Plan, Stage
from raftsched.raft.ports import Clock
from raftsched.state.machine import Machine
from raftsched.state.queries.history_survey import HistorySurvey
from raftsched.state.results import Evicted, Result
from raftsched.store.environment import View
from raftsched.store.executions.table import count_removed
from raftsched.store.meta import eviction_rows
from raftsched.store.sizes import table_bytes
from raftsched.v1.alert_pb2 import ALERT_KIND_SIZE_BUDGET

# The executions that each cursor of a slice examines: at least, usually at most, and when eviction is behind.
LEAST_LIMIT, LIMIT, BEHIND_LIMIT = 200, 1_000, 4_000
# A slice ends once it has removed this many bytes of rows, payloads and results.
SLICE_BYTES = 32 << 20
# Eviction is *behind* while the state exceeds its budget by more than this fraction.
TOLERANCE = 0.02
# Retention yields to a burst only below this share of the budget, so that expired rows open no alarm and evict nothing.
ROOMY_PERCENT = 80
# The pauses after a slice that has removed something, after one that has only read, and between other measurements.
LEAST_WAIT_S, SEARCH_WAIT_S, WAIT_S = 0.005, 0.02, 0.1
# Below its budget, the state is measured again when it could have filled that at this rate, but at least this often.
FASTEST_GROWTH_BYTES_PER_S, LONGEST_WAIT_S = 200 << 20, 2.0
# The pause after a plan grows with the work of its survey, within these bounds. Fast growth cuts it short.
PAUSE_PER_STRATUM_S, LEAST_PAUSE_S, MAX_PAUSE_S = 0.003, 1.0, 10.0
# The budget counts as unmet once eviction has been behind for this long, without a plan that has helped.
UNMET_AFTER_S = 15.0
# The alarm is open for this long before eviction begins, or for the minimum age if that is shorter.
NOTICE_MS = 60_000
# Tombstones may take this share of the budget, and at least this much. Beyond that, each plan removes some pages.
TOMBSTONE_PERCENT, LEAST_TOMBSTONE_BYTES, TOMBSTONE_PAGES = 10, 1 << 20, 100

_NEAR_BUDGET = "The state is about to exceed its size budget, or does. The oldest successes will then be removed early."
_OWN_RETENTION = "The size budget is about to remove successes of jobs that have a retention of their own."


class EvictionLoop:
    """Paces the Evict commands, one in flight at a time. The engine calls `poll` while this node leads."""

    def __init__(
        self, machine: Machine, submit: Submit, clock: Clock, settings: RetentionSettings, disk_bytes: Callable[[], int]
    ) -> None:
        """`disk_bytes` returns the size of the disk that a percentage refers to, or 0 if it is unknown."""
        self._machine, self._submit, self._clock = machine, submit, clock
        self._settings, self._disk_bytes = settings, disk_bytes
        self._in_flight = False
        # Monotonic times: the end of the current pause, and the last time at which the budget was met.
        self._not_before_s = self._met_s = 0.0
        # The state's size at the latest measurement, and its excess when the latest survey began.
        self._used_bytes = self._surveyed_excess_bytes = 0
        # At most one of these is in progress.
        self._survey: HistorySurvey | None = None
        self._plan: Plan | None = None
        # When the pause after the latest plan began, its length, and the state's size then.
        self._paused_s, self._pause_s, self._paused_bytes = -math.inf, 0.0, 0
        # Whether the latest plan left most of its excess, and whether it reached jobs with a retention of their own.
        self._is_exhausted = self._reaches_own = False
        # The monotonic time since which the alarm of the current warning has been open.
        self._warned_s = math.inf
        # The result of the latest measurement. It is replaced and never changed, so other threads may read it.
        self.status = report_pb2.BudgetStatus()

    def lead(self) -> None:
        """Call when this node becomes the leader."""
        self._not_before_s = self._met_s = self._clock.monotonic()
        self._survey = self._plan = None
        self._warned_s = math.inf

    @property
    def is_near_budget(self) -> bool:
        return 0 < self.status.budget_bytes * ROOMY_PERCENT <= self._used_bytes * 100

    def poll(self, now_s: float) -> float | None:
        """Proposes the next slice if one is due. Returns the seconds until the next call, or None for no hurry."""
        if self._in_flight:
            return None
        if now_s >= self._not_before_s:
            self._not_before_s = now_s + WAIT_S
            view = self._machine.view()
            if (excess_bytes := self._measure(view, now_s)) > 0:
                self._advance(view, excess_bytes, now_s)
            elif self._survey or self._plan:
                self._pause(now_s)
            else:
                filled_s = -excess_bytes / FASTEST_GROWTH_BYTES_PER_S if self.status.budget_bytes else math.inf
                self._not_before_s = now_s + min(max(filled_s, WAIT_S), LONGEST_WAIT_S)
        return self._not_before_s - now_s if self._survey or self._plan else None

    def _measure(self, view: View, now_s: float) -> int:
        """Updates `status`, and returns the excess in bytes."""
        own, self._used_bytes = self._settings.max_size, view.used_bytes
        budget = (eviction_rows.initial_budget(view) if own is None else own).bytes_on(self._disk_bytes())
        excess = self._used_bytes - budget if budget else 0
        if excess <= 0:
            self._is_exhausted = self._reaches_own = False
        if excess <= budget * TOLERANCE:
            self._met_s = now_s
        warning = self._warning(view) if 0 < budget * WARNING_PERCENT <= self._used_bytes * 100 else ""
        alarms = self._machine.alerts.alarms.values() if warning and warning == self.status.warning else ()
        is_open = any(one.kind == ALERT_KIND_SIZE_BUDGET and one.message == warning for one in alarms)
        self._warned_s = min(self._warned_s, now_s) if is_open else math.inf
        self.status = report_pb2.BudgetStatus(
            budget_bytes=budget,
            is_unmet=now_s - self._met_s >= UNMET_AFTER_S,
            is_exhausted=self._is_exhausted,
            min_age_ms=self._settings.min_age_ms,
            max_age_ms=self._settings.age_ms,
            warning=warning,
        )
        return excess

    def _warning(self, view: View) -> str:
        """Returns what has to be announced. Once the budget has shortened a history, further removals are routine."""
        stages = [one for one in STAGES if not (self._reaches_own and one.spares_own_retention)]
        if eviction_rows.is_shortened(view, self._machine.now_ms, self._settings.age_ms, stages):
            return ""
        return _OWN_RETENTION if self._reaches_own else _NEAR_BUDGET

    def _advance(self, view: View, excess_bytes: int, now_s: float) -> None:
        if (plan := self._plan) is None:
            has_grown = self._used_bytes - self._paused_bytes > self.status.budget_bytes * TOLERANCE
            if self._survey or now_s - self._paused_s >= (LEAST_PAUSE_S if has_grown else self._pause_s):
                self._advance_survey(view, excess_bytes, now_s)
        elif (stage := plan.stage) is None:
            self._is_exhausted = not plan.has_helped
            if plan.has_helped:
                self._met_s = now_s
            self._pause(now_s)
            self._trim_tombstones(view)
        elif not (stage.spares_own_retention or self._reaches_own):
            # The next measurement decides whether that needs a warning.
            self._reaches_own = True
        elif not self.status.warning or (now_s - self._warned_s) * 1000 >= min(NOTICE_MS, self._settings.min_age_ms):
            self._propose(view, plan, stage, excess_bytes)

    def _advance_survey(self, view: View, excess_bytes: int, now_s: float) -> None:
        if self._survey is None:
            newest, old_until_ms = self._machine.counters.executions, self._clock.wall_ms() - self._settings.min_age_ms
            self._survey = HistorySurvey(view, stored=self._stored(view), newest=newest, old_until_ms=old_until_ms)
            # Later growth is left to the next survey, which can tell what has grown.
            self._surveyed_excess_bytes = excess_bytes
        self._not_before_s = now_s + SEARCH_WAIT_S
        if self._survey.advance(view):
            self._pause_s = min(max(self._survey.strata * PAUSE_PER_STRATUM_S, LEAST_PAUSE_S), MAX_PAUSE_S)
            self._plan = Plan(self._survey.sizes, self._surveyed_excess_bytes, self.status.budget_bytes)
            self._survey = None

    def _pause(self, now_s: float) -> None:
        self._survey, self._plan, self._reaches_own = None, None, False
        self._paused_s, self._paused_bytes = now_s, self._used_bytes

    def _stored(self, view: View) -> int:
        return self._machine.counters.executions - count_removed(view)

    def _propose(self, view: View, plan: Plan, stage: Stage, excess_bytes: int) -> None:
        quota_bytes = min(plan.quota_bytes, excess_bytes)
        most = BEHIND_LIMIT if excess_bytes > self.status.budget_bytes * TOLERANCE else LIMIT
        # An excess of 1 % takes at most 1 % of the executions. The quota of bytes stops sooner at large ones.
        executions = min(1 + self._stored(view) * quota_bytes // self._used_bytes, most)
        evict = command_pb2.Evict(
            limit=most if stage.large_only else max(executions, LEAST_LIMIT),
            executions=executions,
            value_bytes=min(quota_bytes, SLICE_BYTES),
            min_age_ms=self._settings.min_age_ms,
            **stage._asdict(),
        )
        self._in_flight = True
        self._submit(command_pb2.Command(evict=evict), evict.limit, partial(self._on_result, plan))

    def _trim_tombstones(self, view: View) -> None:
        most_bytes = max(self.status.budget_bytes * TOMBSTONE_PERCENT // 100, LEAST_TOMBSTONE_BYTES)
        if table_bytes(view, view.tables.tombstones) > most_bytes:
            evict = command_pb2.Evict(limit=TOMBSTONE_PAGES, tombstone_pages=TOMBSTONE_PAGES)
            self._in_flight = True
            self._submit(command_pb2.Command(evict=evict), evict.limit, partial(self._on_result, None))

    def _on_result(self, plan: Plan | None, result: Result) -> None:
        wait_s = LEAST_PAUSE_S
        # A slice that is done without being exhausted has been postponed.
        if plan and isinstance(result, Evicted) and (result.is_exhausted or not result.done):
            # The command counts no short output or journals, and concurrent growth hides a part of the gain.
            gain_bytes = self._used_bytes - self._machine.view().used_bytes if result.removed else 0
            plan.record(max(result.removed_bytes, gain_bytes), is_exhausted=result.is_exhausted, done=result.done)
            wait_s = LEAST_WAIT_S if result.removed else SEARCH_WAIT_S
        self._in_flight, self._not_before_s = False, self._clock.monotonic() + wait_s
