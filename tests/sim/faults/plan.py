"""Injects the faults of a simulation. The seed decides which fault happens, when, and for how long."""

import random
from collections.abc import Callable
from dataclasses import dataclass

from tests.sim.actors.worker import SimWorker
from tests.sim.faults.network_faults import NetworkFaults
from tests.sim.faults.pacing import Pacing
from tests.sim.faults.removals import Removals
from tests.sim.world.disk import QUICK_US, cut_short, flip_bit, spoil_root
from tests.sim.world.network import Network
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline

HOUR_MS = 3_600_000
# The largest error of a synchronized clock.
DRIFT_MS = 200
# A corrected clock still counts as wrong for this long, because its delayed reports may still be in use.
CLOCK_REMEMBERED_US = 30 * SECOND_US
# The kinds of faults by group, so that a seed can enable only some groups. A kind names a method of NetworkFaults, or
# with a leading underscore a method of Faults.
GROUPS: dict[str, tuple[str, ...]] = {
    "crashes": ("crash", "crash_leader", "stop"),
    "power": ("power", "power_all"),
    "pauses": ("pause", "pause_leader"),
    "partitions": ("split", "isolate", "isolate_leader", "one_way", "ring"),
    "connections": ("reset", "refuse", "slow_link"),
    "slowness": ("slow_network", "slow_disk"),
    "disks": ("full", "install", "empty", "corrupt", "rot"),
    "clocks": ("clock", "drift"),
    "leaders": ("transfer", "step_down"),
    "members": ("remove", "remove_leader", "remove_two", "remove_in_split"),
    "workers": ("worker_crash", "worker_drain", "worker_stall", "worker_cut", "worker_clock"),
    "delays": ("delay", "delay_leader", "transfer_often"),
    "freezes": ("freeze", "freeze_leader"),
    "hangs": ("hang_disk", "hang_leaders_disk"),
    "restarts": ("restart_often", "slow_network"),
    "losses": ("empty_in_partition", "freeze_leader"),
}


@dataclass(frozen=True, slots=True)
class FaultPlan:
    """The groups that a simulation draws from, and the seconds between one fault and the next; see pacing.py."""

    # The name of a single kind of fault also counts as a group.
    groups: tuple[str, ...] = tuple(GROUPS)
    every_s: tuple[float, float] = (0.5, 8.0)
    in_bursts: bool = False


class Faults:
    """Starts random faults, and ends each after a while."""

    def __init__(
        self,
        plan: FaultPlan,
        *,
        timeline: Timeline,
        network: Network,
        rng: random.Random,
        nodes: list[SimNode],
        workers: list[SimWorker],
        clients: list[int],
    ) -> None:
        self._plan = plan
        self._timeline = timeline
        self._network = network
        self._rng = rng
        self._nodes = nodes
        self._workers = workers
        self.pacing = Pacing(timeline, rng, begin=self._begin, led_term=self._led_term)
        self._later = self.pacing.later
        self._kinds = [kind for group in plan.groups for kind in GROUPS.get(group, (group,))]
        self._remembered_until_us: dict[int, int] = {}
        self.begun: dict[str, int] = {}
        self._removals = Removals(nodes, timeline, rng, leader=self._leader, up=self._up)
        everyone = [party.number for party in (*nodes, *workers)] + clients
        self._links = NetworkFaults(
            timeline, network, rng, nodes, everyone=everyone, leader=self._leader, later=self._later
        )
        for node in nodes:
            node.on_stopped = lambda node=node: self._stopped(node)

    def start(self) -> None:
        if self._kinds and self._plan.in_bursts:
            self.pacing.in_bursts(self._draw_burst)
        elif self._kinds:
            self.pacing.one_by_one(self._plan.every_s)

    def stop(self) -> None:
        """Ends all faults, and restarts all stopped nodes and workers."""
        self.pacing.is_over = True
        self._links.end_all()
        for node in self._nodes:
            node.disk.is_full = node.disk.will_fail_install = False
            node.disk.latency_us, node.disk.hangs = QUICK_US, False
            node.clock.offset_ms = 0
            if node.is_paused:
                node.resume()
        for worker in self._workers:
            if not worker.is_up:
                worker.start()
            if worker.is_stalled:
                worker.resume()
            worker.misbehaves = False
        self.bring_up()
        if "members" in self._plan.groups:
            self._removals.end()

    def bring_up(self) -> None:
        """Starts every node that is down. A node with corrupted files is restarted, so that it verifies them."""
        for node in self._nodes:
            if node.was_corrupted and node.is_up:
                node.crash()
            if not node.is_up:
                self._start(node)

    def _draw_burst(self) -> None:
        """Chooses one or two groups for the faults of the next burst."""
        groups = self._rng.choices(self._plan.groups, k=self._rng.choice((1, 1, 2)))
        self._kinds = [kind for group in groups for kind in GROUPS.get(group, (group,))]

    def _begin(self) -> None:
        kind = self._rng.choice(self._kinds)
        begin: Callable[[], bool] = getattr(self._links, kind, None) or getattr(self, f"_{kind}")
        if begin():
            self.begun[kind] = self.begun.get(kind, 0) + 1

    # --- nodes ------------------------------------------------------------------------------------------------------

    def _up(self) -> list[SimNode]:
        return [node for node in self._nodes if node.is_responsive]

    def _any(self) -> SimNode | None:
        up = self._up()
        return self._rng.choice(up) if up else None

    def _leader(self) -> SimNode | None:
        leading = [node for node in self._up() if node.leads]
        return max(leading, key=lambda node: node.replica.term, default=None)

    def _led_term(self) -> int:
        leader = self._leader()
        return 0 if leader is None else leader.replica.term

    def _stopped(self, node: SimNode) -> None:
        """Schedules the restart of a node that has stopped for any reason."""
        if self.pacing.is_over:
            self._timeline.after(SECOND_US, lambda: self._start(node))
        else:
            self._later((0.2, 12.0), lambda: self._start(node))

    def _start(self, node: SimNode) -> None:
        if node.is_up:
            return
        node.disk.is_full = node.disk.has_failed = False
        if not node.is_corrupt:
            node.start()
        if not node.is_up and node.is_corrupt:
            # The corrupt disk may be replaced only while all other nodes have intact disks.
            if self._may_lose_disk(node):
                node.empty()
                node.start()
            else:
                self._timeline.after(SECOND_US, lambda: self._start(node))

    def _may_lose_disk(self, node: SimNode) -> bool:
        """Whether all other nodes have intact disks and have caught up. Only one disk is lost at a time."""
        # A node that is being removed already counts as lost, even if its disk is intact.
        if any(other is not node for other in self._removals.removed):
            return False
        return all(other.disk_counts for other in self._nodes if other is not node)

    def _crash(self) -> bool:
        node = self._any()
        if node is not None:
            node.crash()
        return node is not None

    def _crash_leader(self) -> bool:
        node = self._leader()
        if node is not None:
            node.crash(loses_power=self._rng.random() < 0.3)
        return node is not None

    def _stop(self) -> bool:
        node = self._any()
        if node is None:
            return False
        life = node.lives
        node.live.drain()

        def stop() -> None:
            if node.is_up and node.lives == life:
                # A draining node never serves again, so a paused node stops as soon as it resumes.
                self._timeline.after(SECOND_US, stop) if node.is_paused else node.stop()

        self._timeline.after(self._rng.randint(1, 4) * SECOND_US, stop)
        return True

    def _power(self) -> bool:
        node = self._any()
        if node is not None:
            node.crash(loses_power=True)
        return node is not None

    def _power_all(self) -> bool:
        for node in self._nodes:
            if node.is_up:
                node.crash(loses_power=True)
        return True

    def _pause(self) -> bool:
        node = self._any()
        return node is not None and self._pause_node(node)

    def _pause_leader(self) -> bool:
        node = self._leader()
        return node is not None and self._pause_node(node)

    def _pause_node(self, node: SimNode, seconds: tuple[float, float] = (0.2, 25.0)) -> bool:
        life = node.lives
        node.pause()

        def resume() -> None:
            if node.is_paused and node.lives == life:
                node.resume()

        self._later(seconds, resume)
        return True

    def _freeze(self) -> bool:
        return self._freeze_node(self._any())

    def _freeze_leader(self) -> bool:
        return self._freeze_node(self._leader())

    def _freeze_node(self, node: SimNode | None) -> bool:
        """Pauses the whole machine, including its monotonic clock. Each peer retransmits after a different delay."""
        if node is None:
            return False
        seconds = self._rng.uniform(0.2, 12.0)
        self._timeline.note("freezes", node.number)
        node.clock.freeze()
        incoming = [one for one in self._network.connections_of(node.number) if one.parties[1] == node.number]
        self._links.stall(incoming, (seconds, seconds + 4.0))
        return self._pause_node(node, (seconds, seconds))

    def _restart_often(self) -> bool:
        """Crashes a node repeatedly, and restarts it each time before its peers time out."""
        node = self._any()

        def restart(times: int) -> None:
            if node is not None and node.is_responsive and times:
                node.crash()
                self._later((0.0, 0.2), lambda: self._start(node))
                self._later((0.2, 1.5), lambda: restart(times - 1))

        restart(self._rng.randint(1, 8))
        return node is not None

    def _transfer(self, target: int | None = None) -> bool:
        node = self._leader()
        return node is not None and node.replica.transfer_leadership(target)

    def _transfer_often(self) -> bool:
        """Transfers leadership repeatedly, so that terms pass quickly and one node may lead several of them."""
        for _ in range(self._rng.randint(2, 5)):
            self._later((0.0, 3.0), self._transfer)
        return self._transfer()

    def _lead_again(self) -> bool:
        """Transfers leadership away and back, while the leader's messages to a third node are stalled.

        No group has this fault, since "delays" produces it by chance. A mutant needs it often.
        """
        node = self._leader()
        others = [other for other in self._up() if other is not node]
        if node is None or len(others) < 2:
            return False
        successor, third = self._rng.sample(others, 2)
        link = (node.number, third.number)
        self._links.stall([one for one in self._network.connections_of(node.number) if one.parties == link], (2.0, 5.0))
        self._later((0.2, 0.4), lambda: self._transfer(successor.number))
        self._later((0.6, 0.8), lambda: self._transfer(node.number))
        return True

    def _step_down(self) -> bool:
        node = self._leader()
        if node is not None:
            node.replica.step_down()
            node.wake(0)
        return node is not None

    # --- membership ---------------------------------------------------------------------------------------------------

    def _remove(self) -> bool:
        return self._removals.remove([self._rng.choice(self._nodes)])

    def _remove_leader(self) -> bool:
        node = self._leader()
        return node is not None and self._removals.remove([node])

    def _remove_two(self) -> bool:
        """Requests two removals at the same time, each through a random node."""
        return self._removals.remove(self._rng.sample(self._nodes, 2))

    def _remove_in_split(self) -> bool:
        """Removes two nodes during a partition, so that not all nodes learn of it."""
        return self._remove_two() and self._links.split()

    # --- disks and clocks -------------------------------------------------------------------------------------------

    def _slow_disk(self) -> bool:
        node = self._rng.choice(self._nodes)
        node.disk.latency_us = (MILLISECOND_US, self._rng.choice((10, 60, 400, 1_500)) * MILLISECOND_US)

        def quick() -> None:
            node.disk.latency_us = QUICK_US

        self._later((1.0, 25.0), quick)
        return True

    def _hang_disk(self) -> bool:
        return self._hang(self._any())

    def _hang_leaders_disk(self) -> bool:
        return self._hang(self._leader())

    def _hang(self, node: SimNode | None) -> bool:
        if node is not None:
            self._timeline.note("disk hangs", node.number)
            node.disk.hangs = True
            self._later((0.5, 20.0), lambda: setattr(node.disk, "hangs", False))
        return node is not None

    def _full(self) -> bool:
        self._rng.choice(self._nodes).disk.is_full = True
        return True

    def _install(self) -> bool:
        self._rng.choice(self._nodes).disk.will_fail_install = True
        return True

    def _empty(self) -> bool:
        node = self._any()
        if node is None or not self._may_lose_disk(node):
            return False
        node.crash()
        node.empty()
        return True

    def _empty_in_partition(self) -> bool:
        """Restarts a node immediately with an empty disk, in a partition where it reaches only some peers."""
        node = self._any()
        if node is None or not self._may_lose_disk(node):
            return False
        node.crash()
        node.empty()
        self._later((0.0, 0.5), lambda: self._start(node))
        return self._links.split_nodes(node)

    def _corrupt(self) -> bool:
        """Crashes a node and corrupts its files. The node detects this when it starts."""
        node = self._any()
        if node is None or not self._may_lose_disk(node):
            return False
        log = node.live.engine.log
        record = self._some_entry(node)
        kind = self._rng.choice(("entry", "log short", "state short", "log root", "state root"))
        state = log._state.pack()
        node.crash()
        node.was_corrupted = True
        self._timeline.note("is corrupted", node.number, kind)
        files = {"log": node.directory / "log" / "data.mdb", "state": node.directory / "state" / "data.mdb"}
        if kind == "entry":
            flip_bit(files["log"], record or state, self._rng)
        elif kind.endswith("short"):
            cut_short(files[kind.split()[0]], self._rng)
        else:
            spoil_root(files[kind.split()[0]])
        return True

    def _rot(self) -> bool:
        """Flips a bit of an old entry on a running node's disk. The node detects this when it reads the entry."""
        node = self._any()
        record = self._some_entry(node) if node is not None else None
        if node is None or record is None or not self._may_lose_disk(node):
            return False
        node.was_corrupted = True
        self._timeline.note("rots", node.number)
        flip_bit(node.directory / "log" / "data.mdb", record, self._rng)
        return True

    def _some_entry(self, node: SimNode) -> bytes | None:
        """Returns the content of a random durable entry, or None if it is too short to be located in the file."""
        log = node.live.engine.log
        if log.durable_index <= log.base_index:
            return None
        command = log.entry(self._rng.randint(log.base_index + 1, log.durable_index)).command
        return command if len(command) > 24 else None

    def _clock(self) -> bool:
        """Makes a node's clock jump for a while, possibly to another wrong clock's offset. A majority stays correct."""
        wrong = [node.clock.offset_ms for node in self._nodes if abs(node.clock.offset_ms) > DRIFT_MS]
        # With removals, two wrong clocks could be a majority of the remaining nodes. A sole node has no clock to
        # compare with.
        at_most = 1 if "members" in self._plan.groups else (len(self._nodes) - 1) // 2
        right = [node for node in self._nodes if abs(node.clock.offset_ms) <= DRIFT_MS]
        lately = [node for node in right if self._timeline.now_us < self._remembered_until_us.get(node.number, 0)]
        choice = lately if len(wrong) + len(lately) >= at_most else right
        if len(wrong) >= at_most or len(self._removals.removed) >= len(self._nodes) - 1:
            return False
        node = self._rng.choice(choice)
        node.clock.offset_ms = self._rng.choice((-HOUR_MS, -10_000, -1_000, 1_000, 10_000, HOUR_MS, *2 * wrong))
        self._timeline.note("clock jumps", node.number, node.clock.offset_ms)

        def set_right() -> None:
            node.clock.offset_ms = 0
            self._remembered_until_us[node.number] = self._timeline.now_us + CLOCK_REMEMBERED_US
            self._timeline.note("clock is right again", node.number)

        self._later((2.0, 60.0), set_right)
        return True

    def _drift(self) -> bool:
        """Gives each correct clock a small random error."""
        for node in self._nodes:
            if abs(node.clock.offset_ms) <= DRIFT_MS:
                node.clock.offset_ms = self._rng.randint(-DRIFT_MS, DRIFT_MS)
        return True

    # --- workers ----------------------------------------------------------------------------------------------------

    def _worker(self) -> SimWorker | None:
        up = [worker for worker in self._workers if worker.is_up and not worker.is_stalled]
        return self._rng.choice(up) if up else None

    def _worker_crash(self) -> bool:
        worker = self._worker()
        if worker is None:
            return False
        worker.crash()
        self._later((0.5, 10.0), lambda: None if worker.is_up else worker.start())
        return True

    def _worker_drain(self) -> bool:
        worker = self._worker()
        if worker is None:
            return False
        worker.drain(self._rng.choice((0, 1, 8)) * SECOND_US)
        return True

    def _worker_stall(self) -> bool:
        worker = self._worker()
        if worker is None:
            return False
        worker.stall()
        self._later((0.5, 25.0), lambda: worker.resume() if worker.is_stalled else None)
        return True

    def _worker_cut(self) -> bool:
        worker = self._worker()
        if worker is None:
            return False
        nodes = self._rng.sample(self._nodes, self._rng.randint(1, len(self._nodes)))
        directions = [(worker.number, node.number) for node in nodes]
        if self._rng.random() < 0.7:
            directions += [(node.number, worker.number) for node in nodes]
        return self._links.cut_for((1.0, 25.0), directions)

    def _worker_clock(self) -> bool:
        self._rng.choice(self._workers).wall_offset_ms = self._rng.choice((-HOUR_MS, 0, HOUR_MS))
        return True
