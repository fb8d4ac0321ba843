"""The leader's background loop for the size budget: measures the state, and proposes Evict while it is too large.

Each Evict is one *slice*, and the state is measured again after each. The loop runs on the core thread.
"""

from collections.abc import Callable

from raftsched.dispatch.ports import Clock, Submit
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model import levels
from raftsched.model.retention import RetentionSettings
from raftsched.state.machine import Machine
from raftsched.state.results import Evicted, Result
from raftsched.store.environment import View
from raftsched.store.executions.table import count_removed
from raftsched.store.meta import eviction_rows

# The executions that each cursor of a slice examines: at least, usually at most, and when eviction is behind.
LEAST_LIMIT, LIMIT, BEHIND_LIMIT = 200, 1_000, 4_000
# A slice ends once it has removed this many bytes of rows, payloads and results.
SLICE_BYTES = 32 << 20
# Eviction is *behind* while the state exceeds its budget by more than this fraction.
TOLERANCE = 0.02
# The pauses after a slice that was too small for the excess, between other measurements, and while nothing may go.
LEAST_WAIT_S, WAIT_S, IDLE_WAIT_S = 0.005, 0.1, 1.0
# The budget counts as unmet once eviction has been behind, or has had nothing left to remove, for this long.
UNMET_AFTER_S = 15.0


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
        # Whether the state exceeded its budget when it was last measured.
        self._is_over = False
        # Whether the excess needed more than the latest slice, and whether that slice ran out of old executions.
        self._needs_more = self._is_exhausted = False
        # The result of the latest measurement. It is replaced and never changed, so other threads may read it.
        self.status = report_pb2.BudgetStatus()

    def lead(self) -> None:
        """Call when this node becomes the leader."""
        self._not_before_s = self._met_s = self._clock.monotonic()

    def poll(self, now_s: float) -> float | None:
        """Proposes the next slice if one is due. Returns the seconds until the next call, or None for no hurry."""
        if self._in_flight or self._machine.level < levels.SIZE_BUDGET:
            return None
        if now_s < self._not_before_s:
            return self._not_before_s - now_s if self._is_over else None
        self._not_before_s = now_s + WAIT_S
        self._measure(self._machine.view(), now_s)
        return None

    def _measure(self, view: View, now_s: float) -> None:
        own = self._settings.max_size
        budget = (eviction_rows.initial_budget(view) if own is None else own).bytes_on(self._disk_bytes())
        excess = view.used_bytes - budget if budget else 0
        self._is_over, is_behind = excess > 0, excess > budget * TOLERANCE
        if not self._is_over or not (is_behind or self._is_exhausted):
            self._met_s = now_s
        self.status = report_pb2.BudgetStatus(
            budget_bytes=budget,
            is_unmet=now_s - self._met_s >= UNMET_AFTER_S,
            is_exhausted=self._is_exhausted,
            min_age_ms=self._settings.min_age_ms,
            max_age_ms=self._settings.age_ms,
        )
        if self._is_over:
            # An excess of 1 % takes at most 1 % of the executions. The quota of bytes stops sooner at large ones.
            stored = self._machine.counters.executions - count_removed(view)
            self._propose(1 + stored * excess // (budget + excess), excess, BEHIND_LIMIT if is_behind else LIMIT)

    def _propose(self, executions: int, excess_bytes: int, most: int) -> None:
        evict = command_pb2.Evict(
            limit=min(max(executions, LEAST_LIMIT), most),
            executions=min(executions, most),
            value_bytes=min(excess_bytes, SLICE_BYTES),
            min_age_ms=self._settings.min_age_ms,
        )
        self._in_flight, self._needs_more = True, executions > most or excess_bytes > SLICE_BYTES
        self._submit(command_pb2.Command(evict=evict), evict.limit, self._on_result)

    def _on_result(self, result: Result) -> None:
        wait_s = IDLE_WAIT_S
        if isinstance(result, Evicted):
            self._is_exhausted = result.is_exhausted
            if result.removed and self._needs_more and not result.done:
                wait_s = LEAST_WAIT_S
            elif result.removed or not (result.is_exhausted or result.done):
                wait_s = WAIT_S
        self._in_flight, self._not_before_s = False, self._clock.monotonic() + wait_s
