"""Replicas as they run in production, with threads, logs on disk, and TCP on loopback."""

import asyncio
import logging
import shutil
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.unit.raft.callers import free_addresses, propose, result
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S, eventually


class LiveCluster:
    def __init__(self, directory: Path, **settings: int) -> None:
        self.directory = directory
        self.settings = settings
        self.addresses = free_addresses(3)
        self.nodes: dict[int, LiveNode] = {}

    async def start(self, number: int) -> LiveNode:
        node = LiveNode(number, self.directory / f"n{number}", self.addresses, **self.settings)
        self.nodes[number] = node
        await node.start()
        return node

    async def stop(self, number: int) -> None:
        await self.nodes.pop(number).stop()

    async def leader(self) -> LiveNode:
        """Waits until all nodes agree on a leader, and returns it."""

        def agree() -> bool:
            leaders = {node.replica.leader_id for node in self.nodes.values()}
            return len(leaders) == 1 and leaders <= self.nodes.keys()

        await eventually(agree)
        return next(node for node in self.nodes.values() if node.replica.is_leader)

    def other_than(self, node: LiveNode) -> int:
        return next(number for number in self.nodes if number != node.number)

    async def agreed(self) -> None:
        """Waits until all nodes have the same state."""
        await eventually(lambda: len({node.machine.chain for node in self.nodes.values()}) == 1)


@asynccontextmanager
async def running(directory: Path, **settings: int) -> AsyncIterator[LiveCluster]:
    cluster = LiveCluster(directory, **settings)
    try:
        for number in cluster.addresses:
            await cluster.start(number)
        yield cluster
    finally:
        for number in list(cluster.nodes):
            await cluster.stop(number)


async def test_commands_of_every_node_are_applied_on_all_in_one_order(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        await asyncio.gather(*(propose(node, f"{number}") for number in range(50) for node in cluster.nodes.values()))
        await cluster.agreed()
        assert all(node.machine.count >= 150 for node in cluster.nodes.values())
        assert all(node.error is None for node in cluster.nodes.values())


async def test_a_read_on_any_node_sees_what_was_confirmed_before(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        for writer in cluster.nodes.values():
            await propose(writer)
            written = writer.machine.applied_index
            for reader in cluster.nodes.values():
                index = await result(reader.read_barrier())
                assert isinstance(index, int)
                assert index >= written
                assert reader.machine.applied_index >= written


async def test_reports_reach_the_other_nodes_core_threads(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower = cluster.nodes[cluster.other_than(leader)]

        def queue_reports(*reports: bytes) -> None:
            waiting = list(reports)
            leader.peers.report_for = lambda peer: waiting.pop(0) if peer == follower.number and waiting else b""

        # The reports are piggybacked on Raft messages, in order.
        await result(leader.call(lambda: queue_reports(b"one", b"two")))
        await eventually(lambda: follower.reports == [(leader.number, b"one"), (leader.number, b"two")])
        await result(leader.call(lambda: queue_reports(b"three")))
        assert await result(leader.call(lambda: leader.peers.send_report(follower.number)))
        await eventually(lambda: follower.reports[2:] == [(leader.number, b"three")])


async def test_a_node_that_was_away_catches_up_from_the_log(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        away = cluster.other_than(await cluster.leader())
        await cluster.stop(away)
        leader = await cluster.leader()
        for number in range(20):
            await propose(leader, f"{number}")
        await cluster.start(away)
        await cluster.agreed()


async def test_a_node_that_comes_back_with_an_empty_disk_gets_the_state(tmp_path: Path) -> None:
    async with running(tmp_path, log_keep_entries=10, snapshot_chunk_bytes=1_000) as cluster:
        away = cluster.other_than(await cluster.leader())
        await cluster.stop(away)
        shutil.rmtree(cluster.directory / f"n{away}")
        leader = await cluster.leader()
        async with asyncio.timeout(DEADLINE_S):
            while leader.replica.first_log_index <= 10:
                await propose(leader)
        again = await cluster.start(away)
        await cluster.agreed()
        assert again.replica.first_log_index > 1
        assert again.machine.count == leader.machine.count


async def test_leadership_is_transferred_without_an_election_timeout(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await propose(leader)
        target = cluster.other_than(leader)
        assert await result(leader.call(lambda: leader.replica.transfer_leadership(target)))
        await eventually(lambda: cluster.nodes[target].replica.is_leader)
        await propose(leader)


async def test_a_stopped_leader_is_replaced_and_nothing_confirmed_is_lost(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        for number in range(10):
            await propose(leader, f"{number}")
        count = leader.machine.count
        await cluster.stop(leader.number)
        after = await cluster.leader()
        await propose(after)
        assert after.machine.count > count
        await cluster.start(leader.number)
        await cluster.agreed()


async def test_a_node_of_another_cluster_is_refused_and_both_say_why(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    addresses = free_addresses(2)
    ours = LiveNode(1, tmp_path / "ours", addresses)
    theirs = LiveNode(2, tmp_path / "theirs", addresses, cluster_id="other")
    await ours.start()
    await theirs.start()
    try:
        await eventually(lambda: "node 2 is of cluster 'other', this one of 'test'" in caplog.text)
        await eventually(lambda: any("is of cluster" in str(getattr(record, "error", "")) for record in caplog.records))
        assert not ours.replica.connected_ids
    finally:
        await ours.stop()
        await theirs.stop()


async def test_a_leader_replicates_further_entries_while_it_applies_a_long_one(tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await result(leader.propose())
        may_finish = threading.Event()

        def take_long() -> None:
            while not may_finish.wait(0.01):
                leader.machine.preempt()

        term, leader.machine.while_applying = leader.replica.term, take_long
        long = leader.propose()
        try:
            await eventually(lambda: leader.machine.is_applying)
            await result(cluster.nodes[cluster.other_than(leader)].propose())
            assert (leader.replica.term, long.done()) == (term, False)
        finally:
            may_finish.set()
        await cluster.agreed()
