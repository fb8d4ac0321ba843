"""Simulates rolling upgrades and rollbacks between an earlier release and the current one, during the other faults.

A cluster's level selects its replicated behaviour, and rises once all nodes can run the next level. A simulated old
node is the current code, advertising only the old release's level. That alone cannot reveal a change that lacks its
level check. So the real old release afterwards replays the entries of its level, and must reach the same digests.
"""

import random
from dataclasses import replace

from raftsched.model.levels import LOGGED_HEADS, Release
from raftsched.raft.membership import Membership
from raftsched.state.machine import Machine
from raftsched.store.jobs import head_log
from tests.released.golden import Log
from tests.released.releases import Released
from tests.sim.checks.witness import Witness
from tests.sim.faults import backlogs, tiny_head_log
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

NEW = Release("today")
PINNED = replace(NEW, pins_level=True)

STEP_S = (1.0, 8.0)

# The state machine's sizes that some seeds shrink, with their production values. They affect the stored bytes, so the
# replay must use the same values. It fails if the old release has no constant of that name.
_SIZES = {
    (module, name): getattr(module, name)
    for module, name, _ in backlogs._SMALL
    if module.__name__.startswith(("raftsched.state.", "raftsched.store."))
}
_HEAD_LOG_SIZES = {(head_log, name): getattr(head_log, name) for name in tiny_head_log.CONSTANTS}


def simulated(old: Released) -> Release:
    return Release(str(old), highest=old.level)


class Upgrades:
    """Starts all nodes on the old release.

    Until `ready_s`, nodes are upgraded and rolled back, and one node pins the level. After that, all nodes are
    upgraded.
    """

    def __init__(
        self,
        nodes: list[SimNode],
        timeline: Timeline,
        witness: Witness,
        rng: random.Random,
        *,
        old: Released,
        ready_s: float,
    ) -> None:
        self._old, self._old_level = old, old.level
        self._nodes = nodes
        self._timeline = timeline
        self._witness = witness
        self._rng = rng
        self._ready_s = ready_s
        self._pinned_node = rng.choice(nodes)
        # The nodes that have been given the current release without a pinned level.
        self._were_ready: set[int] = set()
        self._old_log = Log("simulation", [])
        self._has_risen = False
        for node in nodes:
            node.release = simulated(old)
        witness.on_new_entry = self._applied

    def start(self) -> None:
        self._later()

    def finish(self) -> None:
        """Upgrades the remaining nodes."""
        self._ready_s = 0.0
        for node in self._nodes:
            self._install(node, NEW)

    def compare_with_previous_release(self) -> None:
        """Raises Violation if the real old release reaches another state when it replays the entries of its level."""
        sizes = _SIZES | (_HEAD_LOG_SIZES if self._old_level >= LOGGED_HEADS else {})
        shrunk = {
            f"{module.__name__}.{name}": getattr(module, name)
            for (module, name), usual in sizes.items()
            if getattr(module, name) != usual
        }
        replay = self._old.run("-m", "tests.released.golden", given=replace(self._old_log, constants=shrunk).line())
        for index, digest in Log.of_line(replay).digests:
            if not self._witness.has_state_at(index, bytes.fromhex(digest)):
                raise Violation(f"release {self._old} has another state at {index}: a change is not behind its level")

    def _later(self) -> None:
        self._timeline.after(int(self._rng.uniform(*STEP_S) * SECOND_US), self._step)

    def _step(self) -> None:
        if self._timeline.now_s < self._ready_s and not self._has_risen:
            node = self._rng.choice(self._nodes)
            forward = PINNED if node is self._pinned_node else NEW
            self._install(node, self._rng.choice((simulated(self._old), forward, forward)))
        elif left := [node for node in self._nodes if node.release != NEW]:
            self._install(self._rng.choice(left), NEW)
        else:
            return
        self._later()

    def _install(self, node: SimNode, release: Release) -> None:
        """Gives the node this release, and stops it. Faults restarts the node."""
        if node.release == release:
            return
        self._timeline.note("gets release", node.number, f"{release}, pinned: {release.pins_level}")
        node.release = release
        if release == NEW:
            self._were_ready.add(node.number)
        if node.is_up:
            node.stop() if node.is_responsive and self._rng.random() < 0.5 else node.crash()

    def _applied(self, machine: Machine, entry: bytes) -> None:
        if machine.level <= self._old_level:
            self._old_log.entries.append(entry)
            self._old_log.terms.append(machine.applied_term)
            if machine.counters.unintelligible:
                raise Violation(f"entry {machine.applied_index} has a command that is not behind its level")
        elif not self._has_risen:
            self._has_risen = True
            if unready := Membership.unpack(machine.membership[1]).members.keys() - self._were_ready:
                raise Violation(f"the level rose although the nodes {sorted(unready)} were not ready")
