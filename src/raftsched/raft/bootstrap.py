"""Decides whether a node with an empty disk may bootstrap a new cluster.

A node that has lost its disk must not start a second cluster from the `peers` in its settings, which may date from
before the cluster grew. If `peers` names other nodes, that cannot happen: a new cluster's first election must be
unanimous, and nodes that have a log refuse their votes.

A node that names only itself cannot distinguish a lost disk from its first start. So no member of a larger cluster runs
with such settings: a leader that has them adds no node (membership_changes.py), and any other node stops.

Outdated settings can still arrive together with a new disk. The node therefore waits for `bootstrap_wait_ms`, during
which the other members dial it. Their first message (Hello) names a newer membership than its own.
"""

import logging

from raftsched.model.errors import InvalidField
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)

NAME_PEERS = "list all members in its peers, or set new_cluster = false"


class Bootstrap:
    """The checks that keep a node from starting a second cluster. `Recovery` (recovery.py) runs them on the core
    thread.

    `_began_s` is the monotonic time at which the wait began. Nothing is persisted, so the wait restarts with the
    process. `_logged_reason` is the last reason for waiting that was logged.
    """

    def __init__(self, shared: Shared) -> None:
        self._config, self._clock, self._log, self._roster = shared.config, shared.clock, shared.log, shared.roster
        self._consensus, self._machine = shared.consensus, shared.machine
        self._began_s = self._clock.monotonic()
        self._logged_reason = ""

    def must_wait(self) -> bool:
        """Whether this node, which started with an empty disk and has not caught up with any cluster, must not
        campaign.

        Logs the reason when it changes.
        """
        reason = self._reason_to_wait()
        if reason and reason != self._logged_reason:
            self._logged_reason = reason
            logger.warning("this node has no cluster's data yet, and will not bootstrap a cluster: %s", reason)
        return bool(reason)

    def _reason_to_wait(self) -> str:
        """Returns why this node must not campaign yet, or "" if it may."""
        config, is_alone = self._config, not self._roster.peers
        # The membership comes from the log, and a partly replicated log may end at a time when this node was the only
        # member. The node would then elect itself, although its settings show that the cluster has other members.
        if is_alone and len(config.peers) > 1:
            return "its peers name other nodes"
        if self._log.last_term and not is_alone:
            return ""
        if self._roster.has_seen_newer_membership:
            return "a member of an existing cluster has connected"
        # A restored node does not wait, because restoring a backup is itself a request for a new cluster.
        if self._is_restored:
            return ""
        if config.new_cluster is not None:
            return "" if config.new_cluster else "new_cluster is false"
        if is_alone and self._clock.monotonic() < self._began_s + config.bootstrap_wait_ms / 1000:
            return f"members get {config.bootstrap_wait_ms / 1000:g} s to connect; --new-cluster skips this wait"
        return ""

    @property
    def _is_restored(self) -> bool:
        """Whether the node is as `restore` left it: with a state, but without a membership or log entries."""
        log = self._log
        return not log.joined and self._roster.history.index == 0 and log.last_index == self._machine.applied_index > 0

    def check_restore(self, cluster_index: int) -> None:
        """Raises InvalidField if this node was restored, and its cluster has begun from an earlier state.

        For example, this node's backup ends at log index 900, but the others have started empty, and are at index 5.
        This node would take entries 6 to 900 for ones that it has compacted, and acknowledge them without storing them.

        `cluster_index` is a leader's commit index or the log index of a peer's membership entry, or 0 if there is none.
        Had the cluster begun from this node's backup, neither could be below the backup's index.
        """
        if 0 < cluster_index < self._log.base_index and self._is_restored:
            raise InvalidField(
                "this node was restored from a backup, but its cluster has begun without that restore. To join the"
                " cluster, empty the data directory; the node then fetches the data from the others. To go back to the"
                " backup, restore it under a new cluster_id",
                field="data_dir",
            )

    def check(self) -> None:
        """Raises InvalidField if this node has started a second cluster, or would start one after losing its disk.

        The first stops the node before its unrelated log can mislead the existing cluster. This also calls
        `check_restore`.
        """
        self.check_restore(self._roster.seen_membership_index)
        # A sole member appends every membership change itself, so a newer membership must be from another cluster.
        if not self._roster.peers and self._consensus.is_leader and self._roster.has_seen_newer_membership:
            raise InvalidField(
                "this node has bootstrapped its own cluster, but another cluster with the same cluster_id counts it as"
                " a member. To rejoin that cluster, name all its members in peers and empty the data directory, which"
                " loses the jobs that this node took alone. To keep this cluster, stop the other nodes",
                field="peers",
            )
        if self._config.bootstraps_alone and (self._roster.peers or self._roster.has_seen_newer_membership):
            raise InvalidField(
                "names only this node, although its cluster has other members, so the node would bootstrap a second"
                f" cluster after losing its disk. To start the node, {NAME_PEERS}",
                field="peers",
            )
