"""The leader's background loop for retention: proposes Reclaim, slowly enough not to delay other work.

Each Reclaim is one *slice*. The expiry index says when something is due for removal, and the loop proposes only then.

On a busy node, a command waits for a whole round, and one slice for each round would fall behind. So the loop proposes
several at once, in proportion to the executions that have fired meanwhile.

Retention *yields* to a burst: it proposes only while something has been due for YIELD_MS, and catches up afterwards. A
burst begins when the node is overloaded, and lasts while firing is behind, because a node that drains quickly is
overloaded only now and then. While space is short, retention does not yield.

Reclaim never removes unresolved dead letters, so the loop also logs a warning when they exceed their quota. It runs on
the core thread.
"""

import logging
from typing import Protocol

from raftsched.dispatch.ports import MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model.retention import RetentionSettings
from raftsched.raft.ports import Clock
from raftsched.state.results import Reclaimed, Result
from raftsched.store.keys import SHARDS
from raftsched.store.meta.meta_rows import StateRow

logger = logging.getLogger(__name__)

# The most rows that one slice scans, so that it applies in a few milliseconds.
LIMIT = 1_000
# The pause after a slice that has left something due.
REMOVING_WAIT_S = 0.05
# Each slice that removes more rows than this halves the pause, down to LEAST_WAIT_S, so that removal keeps up and the
# disk does not fill: ten thousand one-offs a second leave twenty thousand rows, counting their request ids. The
# threshold is half of LIMIT, because a slice also scans rows that it keeps.
MANY_REMOVED = LIMIT // 2
LEAST_WAIT_S = 0.005
# Slices also speed up when they are this far behind. A shorter lag is tolerated: a burst of executions adds a *check*,
# an item in the expiry index, for each job with `max_executions`, and those checks should not compete with the burst.
MOST_LAG_MS = 30_000
# After slices that were full of executions, the next ones examine this many for each one that fires, in up to so many
# slices at once. Slices that mostly count for `max_executions` take far longer, so only a single one follows them.
EXAMINED_PER_FIRED, MOST_SLICES = 2, 16
YIELD_MS = 300_000
# A burst lasts while some job has been due for this long.
BURST_LATE_MS = 1_000
# Removals are logged at most this often.
LOG_EVERY_S = 60.0
# The pause after the loop has found that no Reclaim is due.
IDLE_WAIT_S = 2.0
# The pause after a slice that failed.
FAILED_WAIT_S = 1.0


class ReclaimViews(MachineViews, Protocol):
    @property
    def counters(self) -> StateRow: ...

    def reclaim_is_due(self, settings: RetentionSettings, now_ms: int) -> bool: ...


class ReclaimLoop:
    """Paces the Reclaim commands. `LeaderDuties` calls `poll` while this node leads."""

    def __init__(self, *, machine: ReclaimViews, submit: Submit, clock: Clock, settings: RetentionSettings) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._settings = settings
        # The number of slices in flight, and the results of those that were proposed with them and have ended.
        self._in_flight = 0
        self._results: list[Result] = []
        # The cluster's count of executions when the latest slices were proposed.
        self._fired = 0
        # Whether the latest slices were full of executions, and how far behind they have left retention.
        self._were_full, self._lag_ms = False, 0
        self._is_in_burst = False
        # The monotonic time at which the current pause ends.
        self._not_before_s = 0.0
        # The current pause after a slice that has left something due.
        self._removing_wait_s = REMOVING_WAIT_S
        # The removed rows that have not been logged yet, and the monotonic time from which they may be.
        self._unlogged_rows, self._log_at_s = 0, 0.0
        # Whether the dead letters exceeded their quota at the last check, so that the warning is logged only once.
        self._is_over_quota = False

    def poll(self, now_s: float, *, is_overloaded: bool = False, is_short_of_space: bool = False) -> float | None:
        """Proposes the next slices if they are due.

        Returns the seconds until the next call, or None to wait for the result.
        """
        self._watch_dead_letters()
        if self._unlogged_rows and now_s >= self._log_at_s:
            logger.info("retention removed expired rows", extra={"rows": self._unlogged_rows})
            self._unlogged_rows, self._log_at_s = 0, now_s + LOG_EVERY_S
        if self._in_flight:
            return None
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        # The wall clock is used if it is later, because the replicated clock stands still while the cluster is idle.
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        self._is_in_burst = is_overloaded or (self._is_in_burst and self._is_firing_behind(now_ms))
        yield_ms = YIELD_MS if self._is_in_burst and not is_short_of_space else 0
        if not self._machine.reclaim_is_due(self._settings, max(0, now_ms - yield_ms)):
            self._not_before_s = now_s + IDLE_WAIT_S
            return IDLE_WAIT_S
        self._in_flight, self._fired = self._count_slices(yield_ms), self._machine.counters.executions
        reclaim = command_pb2.Reclaim(
            limit=LIMIT,
            age_ms=self._settings.age_ms,
            executions=self._settings.executions,
            request_id_age_ms=self._settings.request_id_age_ms,
            audit_age_ms=self._settings.audit_age_ms,
            audit_records=self._settings.audit_records,
            event_age_ms=self._settings.event_age_ms,
        )
        for _ in range(self._in_flight):
            self._submit(command_pb2.Command(reclaim=reclaim), LIMIT, self._on_result)
        return None

    def _is_firing_behind(self, now_ms: int) -> bool:
        due_ms = self._machine.next_due_ms(range(SHARDS))
        return due_ms is not None and due_ms <= now_ms - BURST_LATE_MS

    def _count_slices(self, yield_ms: int) -> int:
        # Work without a due time, such as too many audit records, does not yield. It must not start a catch-up.
        if not self._were_full or self._lag_ms < yield_ms:
            return 1
        fired = max(0, self._machine.counters.executions - self._fired)
        return min(1 + EXAMINED_PER_FIRED * fired // LIMIT, MOST_SLICES)

    def _on_result(self, result: Result) -> None:
        self._in_flight -= 1
        self._results.append(result)
        if not self._in_flight:
            results, self._results = self._results, []
            self._not_before_s = self._clock.monotonic() + self._wait_s(results)

    def _wait_s(self, results: list[Result]) -> float:
        applied, result, self._were_full = [one for one in results if isinstance(one, Reclaimed)], results[-1], False
        self._unlogged_rows += sum(one.removed for one in applied)
        if not isinstance(result, Reclaimed):
            return FAILED_WAIT_S
        self._were_full = not result.done and sum(one.examined for one in applied) > MANY_REMOVED * len(applied)
        self._lag_ms = result.lag_ms or 0
        if result.removed > MANY_REMOVED or self._lag_ms > MOST_LAG_MS:
            self._removing_wait_s = max(self._removing_wait_s / 2, LEAST_WAIT_S)
        else:
            self._removing_wait_s = min(self._removing_wait_s * 2, REMOVING_WAIT_S)
        return IDLE_WAIT_S if result.done else self._removing_wait_s

    def _watch_dead_letters(self) -> None:
        quota = self._settings.dead_letter_quota
        is_over = 0 < quota < self._machine.counters.dead_letters
        if is_over and not self._is_over_quota:
            logger.warning(
                "%d dead letters exceed the quota: replay or discard them, or set `dead_letter_max_age`",
                self._machine.counters.dead_letters,
                extra={"dead_letters": self._machine.counters.dead_letters, "quota": quota},
            )
        self._is_over_quota = is_over
