"""Steps that several tests of a single replica share: snapshot transfers and membership changes."""

from pathlib import Path
from typing import Any

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.raft.membership import Membership
from tests.unit.raft.growing import ChangeOutcome
from tests.unit.raft.solo import Solo


def chunks_from(leader: Solo, to: int = 2) -> list[peer_pb2.PeerMessage]:
    """Requests a snapshot as an empty follower, acknowledges each chunk, and returns all chunks."""
    leader.receive(
        to, append_reply=peer_pb2.AppendReply(success=False, hint_index=0, last_index=0, needs_snapshot=True)
    )
    chunks: list[peer_pb2.PeerMessage] = []
    for _ in range(100):
        leader.tick()
        new = leader.transport.take(to=to, body="snapshot_chunk")
        if not new:
            break
        chunks += new
        last = new[-1].snapshot_chunk
        leader.receive(
            to,
            snapshot_reply=peer_pb2.SnapshotReply(transfer=last.transfer, received=last.offset + len(last.data)),
        )
    return chunks


def leader_with_state(directory: Path, *, commands: int = 5, **settings: Any) -> Solo:
    leader = Solo(directory, snapshot_chunk_bytes=1_000, **settings)
    leader.lead_with_quorum()
    for number in range(commands):
        leader.replica.propose(b"%d" % number, 1)
        leader.tick()
        leader.accept(2, leader.log.last_index)
        leader.run_until_idle()
        leader.tick(after_s=0.01)
    leader.replica.request_commit()
    leader.run_until_idle()
    leader.transport.take()
    return leader


def membership_entry(membership: Membership, now_ms: int = 1) -> bytes:
    return b"\x02" + command_pb2.Entry(now_ms=now_ms, membership=membership.pack()).SerializeToString()


def add(solo: Solo, node_id: int = 4, address: str = "", timeout_s: float = 10.0) -> ChangeOutcome:
    asked = ChangeOutcome()
    solo.replica.add_node(node_id, address or f"n{node_id}:1", asked, timeout_s=timeout_s)
    solo.tick()
    return asked


def accept_all(solo: Solo, *peers: int) -> None:
    for peer in peers:
        solo.accept(peer, solo.log.last_index)
    solo.run_until_idle()
