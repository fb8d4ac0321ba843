"""Keeps a node that has lost its disk from founding a second cluster with the peers of its settings.

Its peers may date from before the cluster grew. Several peers protect it, since a new cluster needs the vote of each.
A node that names only itself cannot tell a lost disk from a first start. It therefore listens for a while: the members
of an existing cluster keep calling it, and name a membership that it lacks.
"""

import logging

from raftsched.model.errors import InvalidField
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class Founding:
    def __init__(self, shared: Shared) -> None:
        self._config, self._clock, self._log, self._roster = shared.config, shared.clock, shared.log, shared.roster
        self._consensus = shared.consensus
        self._began_s = self._clock.monotonic()
        self._told = ""

    def must_wait(self) -> bool:
        """Whether a node that has never joined must not ask for votes. Logs each new reason."""
        reason = self._objection()
        if reason and reason != self._told:
            self._told = reason
            logger.warning("this node has no cluster's data yet, and founds none: %s", reason)
        return bool(reason)

    def _objection(self) -> str:
        config, is_alone = self._config, not self._roster.peers
        # A log that is half filled may end at a time when this node was the only member.
        if is_alone and len(config.peers) > 1:
            return "its peers name other nodes"
        if self._log.last_term and not is_alone:
            return ""
        if self._roster.has_heard_of_newer:
            return "a member of an existing cluster has called"
        if config.new_cluster is not None:
            return "" if config.new_cluster else "new_cluster is false"
        if is_alone and self._clock.monotonic() < self._began_s + config.founding_wait_ms / 1000:
            return f"members get {config.founding_wait_ms / 1000:g} s to call; --new-cluster skips this wait"
        return ""

    def check(self) -> None:
        """Raises InvalidField if the members have called too late, before this node's log can mislead them."""
        # A sole member writes every change of the membership itself.
        if not self._roster.peers and self._consensus.is_leader and self._roster.has_heard_of_newer:
            raise InvalidField(
                "this node has founded a cluster of its own, but another cluster with the same cluster_id counts it as"
                " a member. To rejoin that cluster, name all its members in peers and empty the data directory, which"
                " loses the jobs that this node took alone. To keep this cluster, stop the other nodes",
                field="peers",
            )
