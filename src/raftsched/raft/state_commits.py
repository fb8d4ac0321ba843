"""Decides when the state machine's open LMDB write transaction is committed.

"Commit" in this module means that local commit, not Raft's. The module also tracks the index up to which the state
survives a power loss, which limits log compaction.
"""

# The store commits many entries at once. A commit for each entry would write the same pages again and again. So one
# LMDB transaction stays open for 2 s, or until a reader waits for it. A reader accepts a commit that lags by 200 ms.
# Under a backlog it accepts 0.8 s, and up to 2 s if commits are slow. After a crash, the node applies the uncommitted
# entries again from its log. A change's response is read from the open transaction.
#
# The execution index, the outcomes in the history of queues, and the change feed's size are likewise written once for
# each commit. Nodes commit after different entries, so the digest and the row budget must exclude these writes. Only a
# verification compares them.

import math

from raftsched.raft.config import RaftConfig
from raftsched.raft.ports import Clock, StateMachine

# Once BUSY_OPS written rows or BUSY_EXECUTIONS changes of executions are uncommitted and entries keep coming,
# readers accept a lag of up to BUSY_INTERVALS times `state_commit_interval_ms`. That saves disk writes: later entries
# often change the same pages again, and a commit writes each page only once.
BUSY_OPS, BUSY_EXECUTIONS, BUSY_INTERVALS = 10_000, 500, 4
# On a slow machine or disk, that lag is instead this many times as long as the last commit, up to MOST_INTERVALS.
# Without a reader, the commit comes after MOST_INTERVALS.
DELAY_PER_COMMIT, MOST_INTERVALS = 30, 10
# LMDB reuses the pages of a rewritten row only a few commits later. A migration's transactions must therefore stay
# small, or the file grows by several seconds' worth of migrated data, for which the disk's reserve does not allow.
MOST_MIGRATED_BYTES = 4 << 20


class StateCommits:
    """The commit schedule of the state. `Replica` drives it, and `Snapshots` reports installations.

    The log already makes applied entries durable. A commit only makes them visible to readers, and limits the replay
    after a restart. It syncs the disk on the core thread, so commits are batched. Writers never wait for a commit; only
    a waiting reader makes one happen early.

    Invariant: `_safe_index <= _last_index <= machine.applied_index`, and no power loss takes the state below
    `_safe_index`.
    """

    def __init__(self, config: RaftConfig, machine: StateMachine, clock: Clock) -> None:
        self._interval_s = config.state_commit_interval_ms / 1000
        self._max_ops = config.state_commit_max_ops
        self._machine, self._clock = machine, clock
        self._busy_delay_s = BUSY_INTERVALS * self._interval_s
        # When the oldest uncommitted entry was applied; infinite if there is none.
        self._dirty_since_s = math.inf
        # From this time on, the last commit is too old for a reader. Any thread may read it.
        self.stale_from_s = math.inf
        # Whether a reader is waiting for the next commit.
        self._is_requested = False
        # The applied indexes at the last commit and (`_safe_index`) at the commit before it. Both start at 0, because
        # the state found at start may exist only in the operating system's cache.
        self._last_index = 0
        self._safe_index = 0

    @property
    def safe_index(self) -> int:
        """The applied index at the second-to-last commit, which survives any power loss.

        A commit does not sync LMDB's meta page, so a power loss can undo the last one.
        """
        return self._safe_index

    def request(self) -> None:
        """Asks for a commit as soon as nothing is left to apply, because a reader is waiting."""
        self._is_requested = True

    def applied(self, now_s: float) -> None:
        self._dirty_since_s = min(self._dirty_since_s, now_s)
        if now_s < self.stale_from_s:
            is_busy = self._machine.dirty_ops >= BUSY_OPS or self._machine.dirty_executions >= BUSY_EXECUTIONS
            lag_s = self._busy_delay_s if is_busy else self._interval_s
            self.stale_from_s = min(now_s + self._interval_s, self._dirty_since_s + lag_s)

    def make_safe(self, now_s: float) -> None:
        """Schedules a commit within one interval if `safe_index` lags, as on an idle node it would for ever."""
        if self._safe_index < self._machine.applied_index:
            self._dirty_since_s = min(self._dirty_since_s, now_s - (MOST_INTERVALS - 1) * self._interval_s)

    def installed(self, index: int) -> None:
        """Records that a snapshot has durably replaced the state, up to `index`."""
        self._dirty_since_s = self.stale_from_s = math.inf
        self._last_index = self._safe_index = index

    def poll(self, now_s: float, *, is_idle: bool) -> None:
        """Commits if a commit is due. `is_idle` means that nothing is left to apply."""
        if self._dirty_since_s == math.inf:
            self._is_requested = False
            return
        is_large = self._machine.dirty_ops >= self._max_ops or self._machine.migrated_bytes >= MOST_MIGRATED_BYTES
        if self.due_s(is_idle=is_idle) > now_s and not is_large:
            return
        began_s = self._clock.monotonic()
        self._machine.commit()
        delay_s = DELAY_PER_COMMIT * (self._clock.monotonic() - began_s)
        self._busy_delay_s = min(max(BUSY_INTERVALS * self._interval_s, delay_s), MOST_INTERVALS * self._interval_s)
        self._dirty_since_s = self.stale_from_s = math.inf
        self._is_requested = False
        self._safe_index, self._last_index = self._last_index, self._machine.committed_index

    def due_s(self, *, is_idle: bool) -> float:
        """Returns the monotonic time at which the next commit is due, or infinity if there is nothing to commit."""
        intervals = MOST_INTERVALS if not self._is_requested else 0 if is_idle else 1
        return self._dirty_since_s + intervals * self._interval_s
