"""Random faults in a simulated cluster, and the checks that follow them."""

from tests.unit.raft.support import SimCluster


class Chaos:
    """Keeps proposing while links fail, and nodes crash, lose power, lose their disks and restart."""

    def __init__(self, cluster: SimCluster, faults: tuple[str, ...]) -> None:
        self.cluster = cluster
        self.faults = faults
        self.rng = cluster.rng
        self.proposed = 0
        # The commands that any node has applied. None of them may be lost.
        self.confirmed: set[bytes] = set()

    def run(self, steps: int) -> None:
        """Waits for a leader, injects `steps` faults, and then heals the cluster and checks it."""
        assert self.cluster.run_until(lambda: self.cluster.leader() is not None, 10)
        self.cluster.run(0.5)
        for _ in range(steps):
            self.step()
        self.finish()

    def step(self) -> None:
        cluster, rng = self.cluster, self.rng
        numbers = sorted(cluster.nodes)
        tolerated = (len(numbers) - 1) // 2
        down = [number for number in numbers if not cluster.nodes[number].is_up]
        match rng.choice(self.faults):
            case "crash" if len(down) < len(numbers):
                self.crash(rng.choice([number for number in numbers if number not in down]))
            case "power":
                # All nodes lose power at once, so every acknowledged entry must be on disk.
                for number in numbers:
                    self.crash(number, loses_power=True)
                for number in numbers:
                    cluster.start(number)
            case "wipe" if not down and tolerated and self.is_calm():
                # Only one disk is lost at a time, and only while the other disks have all its entries.
                number = rng.choice(numbers)
                self.crash(number)
                cluster.wipe(number)
                cluster.start(number)
            case "start":
                for number in down:
                    cluster.start(number)
            case "split":
                side = set(rng.sample(numbers, rng.randint(1, len(numbers) - 1)))
                cluster.partition(side, set(numbers) - side)
            case "heal":
                cluster.heal()
                cluster.network.loss = 0.0
                cluster.network.delay_s = (0.0002, 0.002)
            case "lossy":
                cluster.network.loss = rng.uniform(0.0, 0.3)
            case "slow":
                cluster.network.delay_s = (0.001, rng.uniform(0.002, 0.3))
            case "disks":
                cluster.flush_s = (0.0002, rng.choice((0.003, 0.3, 0.3)))
            case "long entries":
                cluster.next_apply_s = {number: rng.choice((0.0, 0.3, 3.0)) for number in numbers}
            case "leader" if (leader := cluster.leader()) is not None:
                leader.live.transfer_leadership(None) if rng.random() < 0.5 else self.crash(leader.number)
        for node in cluster.nodes.values():
            node.clock.skew_ms = rng.choice((0, 0, 0, 3_600_000, -3_600_000))
        if rng.random() < 0.7:
            # The next fault should usually hit a working cluster.
            cluster.run_until(lambda: cluster.leader() is not None, 3)
        for _ in range(rng.randint(1, 20)):
            self.propose()
            cluster.run(rng.uniform(0.0, 0.1))
        self.collect()

    def is_calm(self) -> bool:
        """Whether every node has all entries, so that any one disk can be lost."""
        return not self.cluster.network.blocked and self.cluster.all_applied_the_same()

    def crash(self, number: int, *, loses_power: bool = False) -> None:
        if self.cluster.nodes[number].is_up:
            self.collect()
            self.cluster.crash(number, loses_power=loses_power)

    def propose(self) -> None:
        for node in self.cluster.up():
            if self.rng.random() < 0.5:
                self.proposed += 1
                node.live.propose(b"%d-%d" % (node.number, self.proposed) + b"." * self.rng.randint(0, 200), 1)

    def collect(self) -> None:
        for node in self.cluster.up():
            assert node.machine is not None
            self.confirmed.update(node.machine.commands)
            node.machine.commands.clear()

    def end_faults(self) -> None:
        cluster = self.cluster
        cluster.heal()
        cluster.network.loss = 0.0
        cluster.network.delay_s = (0.0002, 0.002)
        cluster.flush_s = (0.0002, 0.003)
        cluster.next_apply_s.clear()
        for number, node in cluster.nodes.items():
            if not node.is_up:
                cluster.start(number)

    def finish(self) -> None:
        cluster = self.cluster
        self.end_faults()
        assert cluster.run_until(cluster.all_applied_the_same, 20), "the nodes do not agree after all faults are over"
        cluster.check_logs_match()
        last, leader = max(cluster.applied), cluster.leader()
        assert leader is not None
        cluster.propose(leader, b"the last")
        assert cluster.run_until(lambda: max(cluster.applied) > last and cluster.all_applied_the_same(), 10)
