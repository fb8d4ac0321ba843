"""Simulates rolling upgrades and rollbacks between an earlier release and the current one, during the other faults.

A cluster's level selects its replicated behaviour, and rises once all nodes can run the next level. A simulated old
node is the current code, advertising only the old release's levels. That alone cannot reveal a change that lacks its
level check. So the real old release afterwards replays the entries of its levels, and must reach the same digests.
"""

import random
import re
from dataclasses import replace
from types import ModuleType
from zipfile import ZipFile

from raftsched.model.levels import Release
from raftsched.raft.membership import Membership
from raftsched.state.earlier import fire_order
from raftsched.state.earlier.scheduler import mixed_lanes, ready
from raftsched.state.machine import Machine
from raftsched.state.scheduler import lanes
from tests.released.golden import Log
from tests.released.releases import PREVIOUS, Released
from tests.sim.checks.witness import Witness
from tests.sim.faults import backlogs
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

# The release on which all nodes start. Tests of older levels patch in an older release.
ORIGIN = PREVIOUS
NEW = Release("today")
PINNED = replace(NEW, pins_level=True)

STEP_S = (1.0, 8.0)

# The state machine's sizes that some seeds shrink, with their production values. They affect the stored bytes, so the
# replay must use the same values.
_SIZES = {
    (module, name): getattr(module, name)
    for module, name, _ in backlogs._SMALL
    if module.__name__.startswith(("raftsched.state.", "raftsched.store."))
}
# For each release that can be ORIGIN: its dotted name for each constant of `_SIZES`, or None if it has no such size.
_RELEASED_AS: dict[str, dict[tuple[ModuleType, str], str | None]] = {
    "0.1.0": {
        (lanes, "FULL"): "raftsched.state.lanes.FULL",
        (fire_order, "FEW_LANES"): None,
        (ready, "MIXED_FROM"): None,
        (mixed_lanes, "MOST_MIXED"): None,
    },
    "0.2.0": {
        (lanes, "FULL"): "raftsched.state.memory.lanes.FULL",
        (fire_order, "FEW_LANES"): "raftsched.state.rules.fire_order.FEW_LANES",
        (ready, "MIXED_FROM"): "raftsched.state.memory.ready.MIXED_FROM",
        (mixed_lanes, "MOST_MIXED"): "raftsched.state.memory.mixed_lanes.MOST_MIXED",
    },
    "0.3.0": {
        (lanes, "FULL"): "raftsched.state.memory.lanes.FULL",
        (fire_order, "FEW_LANES"): "raftsched.state.rules.firing.fire_order.FEW_LANES",
        (ready, "MIXED_FROM"): "raftsched.state.memory.ready.MIXED_FROM",
        (mixed_lanes, "MOST_MIXED"): "raftsched.state.memory.mixed_lanes.MOST_MIXED",
    },
    "0.4.0": {
        (lanes, "FULL"): "raftsched.state.scheduler.lanes.FULL",
        (fire_order, "FEW_LANES"): "raftsched.state.earlier.fire_order.FEW_LANES",
        (ready, "MIXED_FROM"): "raftsched.state.earlier.scheduler.ready.MIXED_FROM",
        (mixed_lanes, "MOST_MIXED"): "raftsched.state.earlier.scheduler.mixed_lanes.MOST_MIXED",
    },
    "0.5.0": {
        (lanes, "FULL"): "raftsched.state.scheduler.lanes.FULL",
        (fire_order, "FEW_LANES"): "raftsched.state.earlier.fire_order.FEW_LANES",
        (ready, "MIXED_FROM"): "raftsched.state.earlier.scheduler.ready.MIXED_FROM",
        (mixed_lanes, "MOST_MIXED"): "raftsched.state.earlier.scheduler.mixed_lanes.MOST_MIXED",
    },
}
_RELEASED_AS |= {version: {**_RELEASED_AS["0.5.0"]} for version in ("0.6.0", "0.7.0", "1.0.0")}


def released_names(release: Released) -> dict[tuple[ModuleType, str], str]:
    """Returns the release's dotted name for each constant of `_SIZES` that the release has.

    Raises LookupError if `_RELEASED_AS` lacks an entry, or names a constant that the release's wheel does not define.
    The replay would ignore a wrong name, and run with the production size.
    """
    names = _RELEASED_AS.get(str(release), {})
    if missing := [f"{module.__name__}.{name}" for module, name in _SIZES if (module, name) not in names]:
        raise LookupError(f"_RELEASED_AS has no entry for {missing} in release {release}")
    with ZipFile(release.wheel) as wheel:
        for dotted in filter(None, names.values()):
            module_name, _, constant = dotted.rpartition(".")
            file = module_name.replace(".", "/") + ".py"
            source = wheel.read(file).decode() if file in wheel.namelist() else ""
            if not re.search(rf"^{constant} = ", source, re.MULTILINE):
                raise LookupError(f"release {release} does not define {dotted}")
    return {size: dotted for size in _SIZES if (dotted := names[size]) is not None}


class Upgrades:
    """Starts all nodes on the old release.

    Until `ready_s`, nodes are upgraded and rolled back, and one node pins the level. After that, all nodes are
    upgraded.
    """

    def __init__(
        self, nodes: list[SimNode], timeline: Timeline, witness: Witness, rng: random.Random, *, ready_s: float
    ) -> None:
        self._nodes = nodes
        self._timeline = timeline
        self._witness = witness
        self._rng = rng
        self._ready_s = ready_s
        self._old = Release(str(ORIGIN), highest=ORIGIN.level)
        self._pinned_node = rng.choice(nodes)
        # The nodes that have been given the current release without a pinned level.
        self._were_ready: set[int] = set()
        self._old_log = Log("simulation", [])
        self._has_risen = False
        for node in nodes:
            node.release = self._old
        witness.on_new_entry = self._applied

    def start(self) -> None:
        self._later()

    def finish(self) -> None:
        """Upgrades the remaining nodes."""
        self._ready_s = 0.0
        for node in self._nodes:
            self._install(node, NEW)

    def compare_with_previous_release(self) -> None:
        """Raises Violation if the real old release reaches another state when it replays the entries of its levels."""
        shrunk = [
            f"{dotted}={getattr(module, name)}"
            for (module, name), dotted in released_names(ORIGIN).items()
            if getattr(module, name) != _SIZES[module, name]
        ]
        replay = ORIGIN.run("-m", "tests.released.golden", *shrunk, given=self._old_log.line())
        for index, digest in Log.of_line(replay).digests:
            if not self._witness.has_state_at(index, bytes.fromhex(digest)):
                raise Violation(f"release {ORIGIN} has another state at {index}: a change is not behind its level")

    def _later(self) -> None:
        self._timeline.after(int(self._rng.uniform(*STEP_S) * SECOND_US), self._step)

    def _step(self) -> None:
        if self._timeline.now_s < self._ready_s and not self._has_risen:
            node = self._rng.choice(self._nodes)
            forward = PINNED if node is self._pinned_node else NEW
            self._install(node, self._rng.choice((self._old, forward, forward)))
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
        if machine.level <= self._old.highest:
            self._old_log.entries.append(entry)
            self._old_log.terms.append(machine.applied_term)
            if machine.counters.unintelligible:
                raise Violation(f"entry {machine.applied_index} has a command that is not behind its level")
        elif not self._has_risen:
            self._has_risen = True
            if unready := Membership.unpack(machine.membership[1]).members.keys() - self._were_ready:
                raise Violation(f"the level rose although the nodes {sorted(unready)} were not ready")
