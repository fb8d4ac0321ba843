"""Sets a new cluster's level, raises it at the end of a rolling upgrade, and reports which nodes prevent that.

The *level* is the replicated version of the cluster's behaviour and stored formats. The leader raises it with a
SetLevel command once every member, including learners, is in contact, can run the next level, and does not pin the
level (the setting `upgrade_hold`). A node announces its release whenever it connects. The release of a disconnected
member counts as unknown, because it may come back with another one.

A new cluster's first election is unanimous (raft/bootstrap.py), so its first leader has just heard from every member.
That leader sets their highest common level in the log's first entry. No crash can therefore let another command
precede it, and a node that replays the log from an empty store reaches the level in the same way. A member that pins
the level of a new cluster allows the one below its highest, which is that of the release to which it can roll back.
"""

import logging
from collections.abc import Iterable

from raftsched.dispatch.cluster_view import LevelView
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import CannotConvert
from raftsched.model.levels import Release
from raftsched.model.retention import SizeBudget
from raftsched.raft.ports import PeerTransport
from raftsched.raft.replica import Replica
from raftsched.state.commands.set_level import LEVEL_WITH_BUDGET
from raftsched.state.machine import Machine

logger = logging.getLogger(__name__)

# A member must have responded this recently. After a longer silence it may be restarting with the old release.
IN_CONTACT_S = 1.0
_SEALED = levels.RELEASE_OF_LEVEL[levels.LOWEST]
WAYS_TO_CONVERT = (
    "Either stop all nodes, and start them with this release, which converts their data. Or run all nodes with"
    f" {_SEALED} and without [upgrade] hold until they have finished migrating, and then upgrade them one by one. See"
    " docs/operating/upgrade.md"
)


class Upgrade:
    """Tracks the members' releases against the level. Only the core thread uses it."""

    def __init__(
        self,
        own: Release,
        *,
        machine: Machine,
        replica: Replica,
        transport: PeerTransport,
        alarm_after_s: float,
        initial_budget: SizeBudget | None,
    ) -> None:
        """`initial_budget` goes into the first entry of a new cluster, so an existing cluster never gets it."""
        self._initial_budget = initial_budget
        self._own = own
        self._machine = machine
        self._replica = replica
        self._transport = transport
        self._alarm_after_s = alarm_after_s
        self._level = machine.level
        # The term and level of the last SetLevel that this node appended. It is not repeated in the same term, because
        # a leader's entry can be lost only after a term change.
        self._proposed = (0, 0)
        # The members that are not known to support the next level, each with the monotonic time since which that is so.
        self._behind_since_s: dict[int, float] = {}
        # Until the log has an entry: each peer's latest release, since a peer may disconnect right after its vote.
        self._announced: dict[int, Release] = {}
        transport.set_release(own.at_level(self._level))
        replica.set_first_commands(self._first_commands)

    def poll(self, now_s: float) -> float | None:
        """Appends SetLevel if this node leads and all members are ready.

        Returns 0.0 if it did, so that the core thread's loop runs again without sleeping, and otherwise None.
        """
        if self._replica.last_log_index == 0:
            self.refuse_earlier_cluster()
            self._announced |= self._transport.peer_releases
        if self._machine.level != self._level:
            self._on_level_changed()
        if not levels.LOWEST <= self._level < self._own.highest:
            return None
        next_level, releases = self._level + 1, self._releases()
        self._behind_since_s = {
            member: self._behind_since_s.get(member, now_s)
            for member, release in releases.items()
            if release is None or release.highest < next_level
        }
        if self._common_level(releases.values()) < next_level:
            return None
        if self._proposed == (self._replica.term, next_level) or not self._leads_all_members(now_s):
            return None
        if not self._replica.append_level([set_level_command(next_level)]):
            return None
        self._proposed = (self._replica.term, next_level)
        return 0.0

    def view(self, now_s: float) -> LevelView:
        """Returns the level, the members' releases, and what blocks the upgrade, as this node sees them."""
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

    def refuse_earlier_cluster(self) -> None:
        """Raises CannotConvert if a peer keeps the cluster below the lowest level, where this node could never serve.

        A node with a log does not stop for a peer whose release is too old, because the transport shuts that peer out.
        """
        for peer, release in self._transport.peer_releases.items():
            runs = f"node {peer} runs raftsched {release.name}"
            if release.highest < levels.LOWEST:
                if self._replica.last_log_index == 0:
                    raise CannotConvert(f"{runs}. {WAYS_TO_CONVERT}")
            elif release.pins_level and release.lowest < levels.LOWEST:
                raise CannotConvert(f"{runs}, and pins level {release.lowest}. {WAYS_TO_CONVERT}")

    def _first_commands(self) -> list[bytes]:
        common = self._common_level(one or self._announced.get(member) for member, one in self._releases().items())
        return [set_level_command(level + 1, self._initial_budget) for level in range(self._level, common)]

    def _common_level(self, releases: Iterable[Release | None]) -> int:
        """Returns the highest level that all releases allow."""
        return max(levels.LOWEST, min(map(self._allowed_level, releases)))

    def _allowed_level(self, release: Release | None) -> int:
        if release is None:
            return self._level
        if release.pins_level:
            return release.highest - 1 if self._level == levels.FIRST else self._level
        return release.highest

    def _on_level_changed(self) -> None:
        self._level = self._machine.level
        self._behind_since_s = {}
        self._transport.set_release(self._own.at_level(self._level))
        # The state is committed soon: once the new level is on disk, an older release refuses to start before it writes
        # anything.
        self._replica.request_commit()
        logger.info("the cluster's level has risen", extra={"cluster_level": self._level})

    def _releases(self) -> dict[int, Release | None]:
        """Returns the release of each member, or None for a member that is not connected to this node."""
        known = {**self._transport.peer_releases, self._replica.node_id: self._own}
        return {member: known.get(member) for member in self._replica.membership.members}

    def _leads_all_members(self, now_s: float) -> bool:
        """Whether this node leads, and every other member has responded recently and needs no snapshot."""
        replica = self._replica
        others = replica.membership.members.keys() - {replica.node_id}
        return replica.is_leader and all(replica.keeps_up(member, now_s - IN_CONTACT_S) for member in others)

    def _obstacle(self, member: int, release: Release | None) -> str:
        if release is None:
            return f"node {member} is not connected"
        if release.highest <= self._level:
            return f"node {member} runs raftsched {release.name}"
        return f"node {member} has [upgrade] hold = true" if release.pins_level else ""


def set_level_command(level: int, budget: SizeBudget | None = None) -> bytes:
    set_level = command_pb2.SetLevel(level=level, release=levels.RELEASE_OF_LEVEL[level])
    if budget is not None and level == LEVEL_WITH_BUDGET:
        set_level.budget_bytes, set_level.budget_percent = budget
    return command_pb2.Command(set_level=set_level).SerializeToString()
