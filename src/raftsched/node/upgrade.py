"""Decides when the cluster's level rises, and tells operators which nodes hold it back.

Each node names its release in the Hello of its connections, so the knowledge ends with the process that it is about.
The leader raises the level once every member, learners too, is in contact, can run the next level and does not hold it.
"""

import logging

from raftsched.dispatch.cluster_view import LevelView
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.levels import Release
from raftsched.raft.ports import PeerTransport
from raftsched.raft.replica import Replica
from raftsched.state.machine import Machine

logger = logging.getLogger(__name__)

# A member that has been silent for longer may be on its way back to the old release.
IN_CONTACT_S = 1.0


class Upgrade:
    """Used on the core thread."""

    def __init__(
        self, own: Release, *, machine: Machine, replica: Replica, transport: PeerTransport, alarm_after_s: float
    ) -> None:
        self._own = own
        self._machine = machine
        self._replica = replica
        self._transport = transport
        self._alarm_after_s = alarm_after_s
        self._level = machine.level
        # The term and level of this node's latest SetLevel. A leader's entry is lost only with its term.
        self._proposed = (0, 0)
        # Members that are not known to run the next level, and since when.
        self._behind_since_s: dict[int, float] = {}
        transport.set_release(own.at_level(self._level))

    def step(self, now_s: float) -> float | None:
        """Raises the level if this node leads and all members are ready. Returns 0.0 if it did: a step is due."""
        if self._machine.level != self._level:
            self._follow_level()
        if self._level >= self._own.highest:
            return None
        following, releases = self._level + 1, self._releases()
        self._behind_since_s = {
            member: self._behind_since_s.get(member, now_s)
            for member, release in releases.items()
            if release is None or release.highest < following
        }
        if self._behind_since_s or any(release.holds for release in releases.values() if release):
            return None
        if self._proposed == (self._replica.term, following) or not self._leads_all(now_s):
            return None
        set_level = command_pb2.SetLevel(level=following, release=levels.RELEASE_OF_LEVEL[following])
        if not self._replica.append_level(command_pb2.Command(set_level=set_level).SerializeToString()):
            return None
        self._proposed = (self._replica.term, following)
        return 0.0

    def view(self, now_s: float) -> LevelView:
        """The level as this node sees it."""
        releases = self._releases()
        newest = max([self._own.highest, *(release.highest for release in releases.values() if release)])
        obstacles, alarms = [], []
        for member, release in releases.items():
            if release is not None and release.highest < self._level:
                alarms.append(
                    f"node {member} runs raftsched {release.name} and is shut out at level {self._level}: "
                    f"install {levels.RELEASE_OF_LEVEL[self._level]} or later on it"
                )
            elif newest > self._level and (obstacle := self._obstacle(member, release)):
                obstacles.append(obstacle)
                if member in self._behind_since_s and now_s - self._behind_since_s[member] >= self._alarm_after_s:
                    alarms.append(
                        f"{obstacle} and keeps the cluster at level {self._level}: "
                        f"start it with {levels.RELEASE_OF_LEVEL[self._level + 1]} or later, or remove it"
                    )
        return LevelView(self._level, self._own.highest, releases, tuple(obstacles), tuple(alarms))

    def _follow_level(self) -> None:
        self._level = self._machine.level
        self._behind_since_s = {}
        self._transport.set_release(self._own.at_level(self._level))
        # Once the state on disk names the level, an older release refuses it before it writes anything.
        self._replica.request_commit()
        logger.info("the cluster's level has risen", extra={"cluster_level": self._level})

    def _releases(self) -> dict[int, Release | None]:
        """The release of each member; None for a member that is not connected to this node."""
        known = {**self._transport.peer_releases, self._replica.node_id: self._own}
        return {member: known.get(member) for member in self._replica.membership.members}

    def _leads_all(self, now_s: float) -> bool:
        replica = self._replica
        others = replica.membership.members.keys() - {replica.node_id}
        return replica.is_leader and all(replica.keeps_up(member, now_s - IN_CONTACT_S) for member in others)

    def _obstacle(self, member: int, release: Release | None) -> str:
        if release is None:
            return f"node {member} is not connected"
        if release.highest <= self._level:
            return f"node {member} runs raftsched {release.name}"
        return f"node {member} has [upgrade] hold = true" if release.holds else ""
