"""Decides how much of the Raft log is kept.

Every node keeps entries by the same rules, so a returning follower finds them whichever node leads by then:

* The newest entries stay, up to `log_keep_entries` and `log_keep_bytes`. A disk that runs low keeps fewer bytes.
* With a `LogWindow`, all recent entries stay too, as far as the disk has room, and no entry stays beyond a maximum age.
* Whatever these limits say, an entry stays while this node's state, or the receiver of a snapshot, needs it.
"""

import math
from bisect import bisect_left

from raftsched.raft.config import MIB, LogWindow
from raftsched.raft.entries import stamp_of
from raftsched.raft.progress import CAUGHT_UP_ENTRIES
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared
from raftsched.raft.snapshot_sender import SnapshotSender
from raftsched.raft.state_commits import StateCommits

# How often the window is checked, and the pause between the steps of a long compaction.
CHECK_EVERY_S, STEP_EVERY_S = 1.0, 0.01
# No entry expires this soon after a start. After a long stop of the whole cluster all entries are old, and a follower
# that lacks only a few of them would need a snapshot.
START_GRACE_S = 60.0
# The log's file keeps this many bytes of free pages for new entries, and returns the rest to the file system.
SPARE_BYTES = 32 * MIB


class LogCompaction:
    """Compacts the log in bounded steps. `Replica` polls it on the core thread.

    Invariant: compaction never passes `StateCommits.safe_index`, the applied index that survives any power loss. So the
    state can always be continued from the log.
    """

    def __init__(self, shared: Shared, replication: Replication, commits: StateCommits, sender: SnapshotSender) -> None:
        self._config, self._clock, self._log, self._machine = shared.config, shared.clock, shared.log, shared.machine
        self._consensus, self._replication, self._commits, self._sender = shared.consensus, replication, commits, sender
        # The disk's free bytes beyond what the node needs otherwise. Negative if it lacks some, and None if unknown.
        self._spare_disk_bytes: int | None = None
        # `log_keep_bytes`, or less while the disk lacks the room for it.
        self.keep_bytes = self._config.log_keep_bytes
        # When the next step of a long compaction is due. The regular checks need no tick of their own.
        self.due_s = math.inf
        self._started_s = self._checked_s = self._clock.monotonic()
        # The index and the timestamp of the oldest entry, so that a check that finds nothing to do reads nothing.
        self._oldest = 0, 0

    def set_disk(self, spare_bytes: int, least_bytes: int | None) -> None:
        self._spare_disk_bytes, self.keep_bytes = spare_bytes, self._config.log_keep_bytes
        if least_bytes is not None:
            self.keep_bytes = min(self.keep_bytes, max(least_bytes, (spare_bytes + self._log.size_bytes) // 2))

    def poll(self, now_s: float) -> None:
        config, log = self._config, self._log
        if config.log_window is None:
            most = self._step_entries(now_s)
            target = log.compaction_target(config.log_keep_entries, self.keep_bytes, most)
            if self.keep_bytes < config.log_keep_bytes and target > log.base_index:
                log.request_flush()
            log.compact_to(target)
            if self.keep_bytes < config.log_keep_bytes and now_s >= self._checked_s + CHECK_EVERY_S:
                self._checked_s = now_s
                if log.size_bytes > self.keep_bytes:
                    self._commits.make_safe(now_s)
                self._release_space()
        elif now_s >= min(self.due_s, self._checked_s + CHECK_EVERY_S):
            self._checked_s = now_s
            self.due_s = now_s + STEP_EVERY_S if self._compact_to_window(config.log_window, now_s) else math.inf

    def _compact_to_window(self, window: LogWindow, now_s: float) -> bool:
        """Does one step, and returns whether that was too little."""
        config, log = self._config, self._log
        most, target = self._step_entries(now_s), log.base_index
        is_crowded = log.size_bytes > (room_bytes := self._room_bytes(window))
        if is_crowded or self._has_older(window.recent_ms):
            if len(log) > config.log_keep_entries or log.size_bytes > self.keep_bytes:
                self._commits.make_safe(now_s)
            surplus = log.compaction_target(config.log_keep_entries, self.keep_bytes, most)
            crowded = log.compaction_target(len(log), room_bytes, most)
            target = max(min(surplus, crowded), self._last_older(window.recent_ms, surplus))
        if now_s >= self._started_s + START_GRACE_S and self._has_older(window.max_age_ms):
            self._commits.make_safe(now_s)
            target = max(target, self._last_older(window.max_age_ms, log.compaction_target(0, 0, most)))
        has_more = target > log.base_index and target == log.compaction_target(0, 0, most)
        if target > log.base_index:
            log.compact_to(target)
            log.request_flush()
        return self._release_space() or has_more

    def _release_space(self) -> bool:
        is_tight = self.keep_bytes < self._config.log_keep_bytes
        return self._log.release_space(min(SPARE_BYTES, self.keep_bytes // 4) if is_tight else SPARE_BYTES)

    def _room_bytes(self, window: LogWindow) -> int:
        """Returns a third of the space that would be spare without the log, which so gives way to a growing state."""
        if self._spare_disk_bytes is None:
            return window.max_bytes
        return min(window.max_bytes, (self._spare_disk_bytes + self._log.file_bytes) // 3)

    def _has_older(self, age_ms: int) -> bool:
        """Whether the log begins with an applied entry that is older than `age_ms`."""
        first = self._log.first_index
        if first > self._machine.applied_index:
            return False
        if self._oldest[0] != first:
            self._oldest = first, stamp_of(self._log.entry(first).command)
        return self._age_ms(self._oldest[1]) > age_ms

    def _last_older(self, age_ms: int, end: int) -> int:
        """Returns the last index up to `end` whose entry is older than `age_ms`, or else the log's base."""

        def is_recent(index: int) -> bool:
            return self._age_ms(stamp_of(self._log.entry(index).command)) <= age_ms

        return self._log.base_index + bisect_left(range(self._log.first_index, end + 1), True, key=is_recent)

    def _age_ms(self, stamp_ms: int) -> int:
        # After the clock was set back, earlier entries have stamps in the future. They must not stay until then.
        return abs(max(self._clock.wall_ms(), self._machine.now_ms) - stamp_ms)

    def _step_entries(self, now_s: float) -> int:
        """Returns the most entries that one step may delete now, without any that is still needed."""
        end = self._commits.safe_index
        if (pinned := self._sender.pinned_index) is not None:
            end = min(end, pinned)
        for peer, progress in self._replication.progress.items():
            if progress.catch_up is None:
                continue
            match = self._consensus.match_index[peer]
            lag_entries = self._log.last_index - match
            # Compaction waits until the follower is within CAUGHT_UP_ENTRIES. A lag within `log_keep_entries` would not
            # be enough: the byte limit may keep far fewer entries, and the follower would need another snapshot.
            if lag_entries > CAUGHT_UP_ENTRIES and progress.catch_up.is_converging(lag_entries, now_s):
                end = min(end, match)
            else:
                progress.catch_up = None
        return min(end - self._log.base_index, self._config.compact_max_entries)
