"""Flipped bits in a node's files are found at its start or by `cluster verify`, and repaired by one command."""

import random
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import SyncClient
from raftsched.v1 import cluster_pb2
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.load import finish
from tests.cluster.processes import now_ms
from tests.waiting import until

PAGE = 4_096
VICTIM = 2
# An ordinary read may find a flipped bit at any time after the start.
_DECIDED = (cluster_pb2.NODE_HEALTH_SERVING, cluster_pb2.NODE_HEALTH_DIVERGED)
# Jobs that are due this far ahead do not run during a test, so a corrupted row is not rewritten.
LATER_MS = 3_600_000


def positions_of(file: Path, text: bytes) -> list[int]:
    """Returns every offset of `text` in the file, including those in LMDB's free pages."""
    data = file.read_bytes()
    found, at = [], data.find(text)
    while at >= 0:
        found.append(at)
        at = data.find(text, at + 1)
    return found


def flip(file: Path, positions: Sequence[int], bit: int = 0) -> None:
    with file.open("r+b") as opened:
        for position in positions:
            opened.seek(position)
            (value,) = opened.read(1)
            opened.seek(position)
            opened.write(bytes((value ^ 1 << bit,)))


def verify(cluster: Cluster, exit_code: int | None = 0) -> dict[int, dict[str, Any]]:
    """Runs `cluster verify`, and returns its result for each node id."""
    result = command("cluster", "verify", "--json", nodes=cluster.addresses.values(), exit_code=exit_code)
    return {node["id"]: node for node in result.document["nodes"]}


def start_or_stop(cluster: Cluster, number: int) -> bool:
    """Starts the node, and returns whether it runs. If it exits instead, its log must name the repair command."""
    node = cluster.nodes[number]
    node.start()

    def decided() -> bool:
        status = cluster.status(number)
        serves = status is not None and status.health in _DECIDED
        return not node.alive or serves

    until(decided, f"node {number} serves or has stopped")
    if not node.alive:
        assert f"raftsched repair --data {cluster.data_dir(number)}" in node.tail()
        assert str(cluster.data_dir(number)) in node.tail()
    return node.alive


def repair(cluster: Cluster, number: int) -> None:
    """Repairs the node as the manual says: stop it, run `raftsched repair`, start it."""
    cluster.nodes[number].kill()
    command("repair", "--data", cluster.data_dir(number))
    cluster.nodes[number].start()
    cluster.wait_serving()


@pytest.fixture
def filled(cluster: Cluster) -> Cluster:
    """A cluster with 1,000 future jobs, so that its log and state files have many pages."""
    ledger = Ledger(cluster)
    for round_number in range(4):
        ledger.batch({f"later-{round_number}-{index}": now_ms() + LATER_MS for index in range(250)})
    cluster.commit_states()
    return cluster


def test_flipped_bits_are_found_or_do_nothing_and_are_repaired_by_one_command(filled: Cluster) -> None:
    rng = random.Random(11)
    state, log = (filled.data_dir(VICTIM) / name / "data.mdb" for name in ("state", "log"))
    outcomes = []
    for round_number in range(6):
        filled.nodes[VICTIM].kill()
        if round_number == 0:
            file, positions = state, positions_of(state, b"later-2-77")
        elif round_number == 1:
            file, positions = log, positions_of(log, b"later-2-77")
        else:
            file = state if round_number % 3 else log
            page = rng.randrange(2, file.stat().st_size // PAGE) * PAGE
            positions = [page + rng.randrange(PAGE if round_number % 2 else 64)]
        flip(file, positions, rng.randrange(8))
        if start_or_stop(filled, VICTIM):
            verdicts = verify(filled, exit_code=None)
            assert [verdicts[number]["verdict"] for number in (1, 3)] == ["SAME", "SAME"]
            outcome = verdicts[VICTIM]["verdict"]
            if outcome == "SAME":
                assert len({verdict["content_hash"] for verdict in verdicts.values()}) == 1
            else:
                # An ordinary read may have found the bit before the verification began.
                was_read = outcome == "DIVERGED" and "fails its checksum" in filled.nodes[VICTIM].tail()
                assert was_read or outcome in ("DIFFERS", "DAMAGED")
                status = filled.status(VICTIM)
                assert status is not None
                assert status.health == cluster_pb2.NODE_HEALTH_DIVERGED
        else:
            outcome = "REFUSED"
        outcomes.append(outcome)
        if outcome != "SAME":
            repair(filled, VICTIM)
    assert outcomes[:2] == ["DAMAGED", "REFUSED"], outcomes
    assert {verdict["verdict"] for verdict in verify(filled).values()} == {"SAME"}


def test_corruption_in_a_running_node_is_found_while_the_others_keep_serving(cluster: Cluster) -> None:
    cluster.start_worker("worker-1")
    ledger = Ledger(cluster)
    ledger.batch({f"later-{index}": now_ms() + LATER_MS for index in range(300)})
    cluster.commit_states()
    victim = next(number for number in cluster.nodes if number != cluster.leader())
    state = cluster.data_dir(victim) / "state" / "data.mdb"
    # LMDB memory-maps the file, so the running node sees the flipped bits at once.
    flip(state, positions_of(state, b"later-123"))
    ledger.batch({f"meanwhile-{index}": now_ms() + 200 for index in range(100)})

    verdicts = verify(cluster, exit_code=1)
    assert {number for number, result in verdicts.items() if result["verdict"] == "SAME"} == set(cluster.nodes) - {
        victim
    }
    assert verdicts[victim]["verdict"] == "DAMAGED"
    assert str(state) in verdicts[victim]["problem"]
    assert f"raftsched repair --data {cluster.data_dir(victim)}" in cluster.nodes[victim].tail()
    assert "stopped serving" in command("cluster", "verify", nodes=cluster.addresses.values(), exit_code=1).output
    assert "DIVERGED" in command("cluster", "status", nodes=cluster.addresses.values(), exit_code=None).output
    with SyncClient([*cluster.addresses.values()]) as client:
        until(lambda: any(f"Node {victim} at" in one.message and "corrupt" in one.message for one in client.alerts()))
    cluster.nodes[victim].kill()
    assert not start_or_stop(cluster, victim), "a corrupt node must not start, since it could replicate its data"

    repair(cluster, victim)
    assert {result["verdict"] for result in verify(cluster).values()} == {"SAME"}
    # The jobs that are due in an hour are left out of the final check.
    for key in [key for key in ledger.entries if key.startswith("later")]:
        del ledger.entries[key]
    finish(ledger)
