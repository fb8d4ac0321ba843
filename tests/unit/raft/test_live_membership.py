"""Membership changes over real connections: which nodes are admitted or refused, and how a lagging node catches up."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import LeaderNotReady, MembershipChangeInProgress, QuorumAtRisk, RaftschedError
from tests.unit.raft.callers import call, free_addresses, propose
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S, eventually

# These errors are temporary, and an operator would retry too. After an election, the leader has had no replies yet.
NOT_NOW = (MembershipChangeInProgress, LeaderNotReady, QuorumAtRisk)


class Nodes:
    """Three nodes of a cluster, and two that may join it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.addresses = free_addresses(5)
        self.nodes: dict[int, LiveNode] = {}

    async def start(self, number: int) -> LiveNode:
        """Starts a node whose settings name the first three nodes and itself."""
        known = {other: address for other, address in self.addresses.items() if other <= 3 or other == number}
        node = self.nodes[number] = LiveNode(
            number, self.directory / f"n{number}", known, log_keep_entries=10, snapshot_chunk_bytes=1_000
        )
        await node.start()
        return node

    async def stop(self, number: int) -> None:
        await self.nodes.pop(number).stop()

    async def leader(self) -> LiveNode:
        found: list[LiveNode] = []

        async def leads(node: LiveNode) -> bool:
            # A deposed leader may believe for a while that it leads, but not that it has a quorum. Only the node's own
            # thread may ask, because a new leader is still filling in its followers' progress.
            return await asyncio.wrap_future(node.call(lambda: node.replica.is_leader and node.replica.has_quorum))

        async def has_leader() -> bool:
            found[:] = [node for node in [*self.nodes.values()] if await leads(node)]
            return bool(found)

        await eventually(has_leader)
        return found[0]

    async def change(self, ask: Callable[[LiveNode, Callable[[RaftschedError | None], None]], None]) -> None:
        """Retries a change on the leader until it is accepted. The previous change may still wait for a slow disk."""

        async def is_accepted() -> bool:
            future: Future[RaftschedError | None] = Future()
            node = await self.leader()
            node.call(lambda: ask(node, future.set_result))
            error = await asyncio.wrap_future(future)
            assert error is None or isinstance(error, NOT_NOW), error
            return error is None

        await eventually(is_accepted, "the leader accepts the change", 120)

    async def add(self, number: int) -> None:
        address = self.addresses[number]
        await self.change(lambda node, done: node.replica.add_node(number, address, done, timeout_s=DEADLINE_S))
        await eventually(lambda: number in self.nodes[number].replica.membership.voters)

    async def remove(self, number: int) -> None:
        await self.change(lambda node, done: node.replica.remove_node(number, done, timeout_s=DEADLINE_S))

    async def agreed(self) -> None:
        await eventually(lambda: len({node.machine.chain for node in self.nodes.values()}) == 1)


@pytest.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[Nodes]:
    nodes = Nodes(tmp_path)
    try:
        for number in (1, 2, 3):
            await nodes.start(number)
        yield nodes
    finally:
        for number in list(nodes.nodes):
            await nodes.stop(number)


async def test_a_node_is_admitted_once_it_is_added_and_refused_once_it_is_removed(nodes: Nodes) -> None:
    await propose(await nodes.leader())
    joining = await nodes.start(4)
    await eventually(lambda: not joining.replica.is_member)
    await nodes.add(4)
    await eventually(lambda: joining.replica.is_member)
    await propose(joining)
    await nodes.agreed()
    leader = await nodes.leader()
    await nodes.remove(leader.number)
    await eventually(lambda: not leader.replica.is_member)
    await eventually(lambda: not leader.replica.connected_ids)
    assert (await nodes.leader()) is not leader
    await propose(await nodes.leader())
    assert leader.error is None


async def test_a_node_that_knows_only_former_members_is_found_by_the_present_ones(nodes: Nodes) -> None:
    await propose(await nodes.leader())
    for number in (4, 5):
        await nodes.start(number)
        await nodes.add(number)
    for number in (1, 2):
        await nodes.remove(number)
        await nodes.stop(number)
    for number in range(30):
        await propose(await nodes.leader(), f"{number}")
    await nodes.stop(3)
    shutil.rmtree(nodes.directory / "n3")
    back = await nodes.start(3)
    await eventually(lambda: back.replica.membership.voters == {3, 4, 5})
    await propose(back)
    await nodes.agreed()


async def test_a_non_member_is_refused_with_the_membership_index_unless_it_knows_a_newer_one(nodes: Nodes) -> None:
    node = await nodes.leader()
    await propose(node)
    hello = peer_pb2.Hello(node=9, cluster="test", to=node.number, address="127.0.0.1:9", membership_index=1)
    connection = call(nodes.addresses[node.number], peer_pb2.PeerMessage(hello=hello))
    assert connection.receive_blocking().refusal.membership_index == 1
    connection.close()
    hello.membership_index = 1_000
    connection = call(nodes.addresses[node.number], peer_pb2.PeerMessage(hello=hello))
    assert connection.receive_blocking().welcome.node == node.number
    connection.close()
