"""Whole clusters under seeded random faults. Raft's safety properties are checked after every tick."""

import ast
from pathlib import Path

import pytest

import raftsched.raft
from tests.unit.raft.chaos import Chaos
from tests.unit.raft.support import SimCluster

FAULTS = {
    "everything": (
        "crash", "crash", "power", "wipe", "start", "start", "split", "heal", "lossy", "slow", "disks", "leader",
    ),
    # These faults combine slow disks with the loss of unflushed writes.
    "disks": ("power", "power", "power", "disks", "crash", "start"),
    "network": ("split", "split", "heal", "heal", "lossy", "slow", "leader"),
    "long entries": ("long entries", "long entries", "split", "heal", "lossy", "leader", "start", "wipe"),
}  # fmt: skip


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("nodes", "seed", "faults"),
    [
        *((3, 0, faults) for faults in FAULTS),
        *(pytest.param(5, 0, faults, marks=() if faults == "everything" else pytest.mark.soak) for faults in FAULTS),
        *(pytest.param(3, 1, faults, marks=pytest.mark.soak) for faults in FAULTS),
    ],
)
def test_raft_keeps_its_promises_under_random_faults(tmp_path: Path, nodes: int, seed: int, faults: str) -> None:
    cluster = SimCluster(
        tmp_path, nodes=nodes, seed=seed, log_keep_entries=20, compact_max_entries=7, snapshot_chunk_bytes=1_000
    )
    chaos = Chaos(cluster, FAULTS[faults])
    chaos.run(steps=16)
    cluster.close()


def test_one_seed_is_one_history(tmp_path: Path) -> None:
    histories = []
    for name in ("once", "again"):
        cluster = SimCluster(tmp_path / name, nodes=3, seed=7, log_keep_entries=20, snapshot_chunk_bytes=1_000)
        chaos = Chaos(cluster, FAULTS["everything"])
        assert cluster.run_until(lambda cluster=cluster: cluster.leader() is not None, 10)
        for _ in range(6):
            chaos.step()
        histories.append((cluster.now_s, cluster.leaders, cluster.chains, sorted(chaos.confirmed)))
        cluster.close()
    assert histories[0] == histories[1]
    assert len(histories[0][2]) > 10


# These modules use real threads and sockets, and the simulator replaces them.
NOT_SIMULATED = {"background.py", "mtu_probe.py", "peer_connection.py", "peer_handshake.py", "peer_auth.py"}


def test_no_module_of_this_layer_reads_a_clock_or_draws_a_number_by_itself() -> None:
    for path in Path(str(raftsched.raft.__path__[0])).glob("*.py"):
        if path.name in NOT_SIMULATED:
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import | ast.ImportFrom):
                names = {alias.name for alias in node.names} | {getattr(node, "module", None)}
                assert not names & {"time", "datetime", "secrets", "uuid"}, path.name
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "random":
                assert node.attr == "Random", f"{path.name}: random.{node.attr}"
