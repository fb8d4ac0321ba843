"""Decides how much of the Raft log is kept."""

from raftsched.raft.progress import CAUGHT_UP_ENTRIES
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared
from raftsched.raft.snapshot_sender import SnapshotSender
from raftsched.raft.state_commits import StateCommits


class LogCompaction:
    def __init__(self, shared: Shared, replication: Replication, commits: StateCommits, sender: SnapshotSender) -> None:
        self._config, self._clock, self._log, self._consensus = shared.config, shared.clock, shared.log, shared.consensus
        self._replication, self._commits, self._sender = replication, commits, sender

    def poll(self) -> None:
        """Compacts a log that exceeds its limits, but keeps the entries that a snapshot's receiver still needs."""
        config, log = self._config, self._log
        end = self._commits.safe_index
        if (pinned := self._sender.pinned_index) is not None:
            end = min(end, pinned)
        for peer, progress in self._replication.progress.items():
            if progress.catch_up is None:
                continue
            match = self._consensus.match_index[peer]
            lag_entries = log.last_index - match
            # Compaction waits until the follower is within CAUGHT_UP_ENTRIES. A lag within `log_keep_entries` would not
            # be enough: the byte limit may keep far fewer entries, and the follower would need another snapshot.
            if lag_entries > CAUGHT_UP_ENTRIES and progress.catch_up.is_converging(
                lag_entries, self._clock.monotonic()
            ):
                end = min(end, match)
            else:
                progress.catch_up = None
        at_most = min(end - log.base_index, config.compact_max_entries)
        if at_most > 0 and (len(log) > config.log_keep_entries or log.size_bytes > config.log_keep_bytes):
            log.compact_to(log.compaction_target(config.log_keep_entries, config.log_keep_bytes, at_most))
