"""Checks the effect of each Raft message on its receiver.

Many mistakes lose data only after a rare second fault. These checks notice the mistake itself.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.replica import Replica
from tests.sim.world.timeline import Violation

# TCP never duplicates messages, but Raft must not depend on that. Every vote is delivered twice, and so is about one
# append in this many.
REPEAT_EVERY = 50


class Known(NamedTuple):
    """A leader's view of one follower."""

    match: int
    next: int
    acked_round: int
    awaits_probe: bool
    last_contact_s: float


def take_watched(replica: Replica, source: int, message: peer_pb2.PeerMessage, take: Callable[[], None]) -> None:
    """Delivers the message by calling `take`, and checks its effect on the replica. Raises Violation."""
    node, term, commit_index, was_leader = replica.node_id, replica.term, replica.commit_index, replica.is_leader
    known = _known_of(replica, source)
    take()
    if replica.fatal is not None:
        return
    body = message.WhichOneof("body")
    if body in ("append_reply", "vote_reply") and message.term > replica.term and source in replica.membership.members:
        raise Violation(
            f"node {node} stays in term {replica.term}, though node {source} responds in term {message.term}"
        )
    match body:
        case "vote_reply":
            take()
            if replica.is_leader and not was_leader:
                _check_electors(replica)
        case "vote_request" if was_leader and not replica.is_leader and not message.vote_request.transfer:
            raise Violation(f"leader {node} of term {term} is deposed by node {source}'s request for votes")
        case "append":
            shown = message.append.prev_index + len(message.append.entries)
            if message.append.entries and shown % REPEAT_EVERY == 0:
                take()
            if replica.commit_index > max(commit_index, shown):
                raise Violation(f"node {node} commits {replica.commit_index}, though the logs were compared to {shown}")
        case "append_reply" if known is not None and replica.is_leader:
            _check_response(replica, source, message, known)
            _check_changes(replica)


def check_refusal(replica: Replica, reply: peer_pb2.AppendReply) -> None:
    """Checks that a follower whose log conflicts hints at an index where the logs certainly agree."""
    if reply.prev_index <= reply.last_index and reply.hint_index > replica.commit_index:
        raise Violation(f"node {replica.node_id} makes the leader back up entry by entry, to {reply.hint_index}")


def _check_response(leader: Replica, source: int, message: peer_pb2.PeerMessage, before: Known) -> None:
    who = f"leader {leader.node_id} of term {leader.term}"
    reply, after = message.append_reply, _known_of(leader, source)
    assert after is not None
    if after.acked_round > leader._replication.round:
        raise Violation(f"{who} counts a confirmation of a read round that has not begun")
    is_asking = reply.recovery == peer_pb2.RECOVERY_STAGE_ASKING
    if is_asking and any(after.last_contact_s > progress.responded_s for progress in leader._progress.values()):
        raise Violation(f"{who} remains leader through node {source}, which does not know the term")
    if message.term < leader.term:
        if after != before:
            raise Violation(f"{who} accepts node {source}'s response of term {message.term}")
    elif not reply.success and leader.keeps_up(source, float("-inf")) and not reply.needs_snapshot:
        if after.match > reply.last_index:
            raise Violation(f"{who} counts node {source} for lost entries after {reply.last_index}")
        if before.awaits_probe and not after.awaits_probe and (before.match, before.next) == (after.match, after.next):
            raise Violation(f"{who} repeats its probe of node {source} while the first is in flight")


def _check_changes(leader: Replica) -> None:
    uncommitted = [index for index, _ in leader._roster.history._kept if index > leader.commit_index]
    if len(uncommitted) > 1 and leader._log.term_at(uncommitted[-1]) == leader.term:
        raise Violation(f"leader {leader.node_id} changes the members twice at once, in the entries {uncommitted}")


def _check_electors(leader: Replica) -> None:
    has_joined, membership = leader._elections._votes, leader.membership
    joined = [voter for voter in membership.voters if has_joined.get(voter)]
    if len(joined) < membership.quorum and (missing := membership.members.keys() - has_joined.keys()):
        raise Violation(f"node {leader.node_id} leads with the help of a new disk, and without {sorted(missing)}")


def _known_of(replica: Replica, peer: int) -> Known | None:
    if (progress := replica._progress.get(peer)) is None:
        return None
    consensus = replica._consensus
    match, following, last_contact_s = (
        consensus.match_index[peer],
        consensus.next_index[peer],
        consensus.last_contact_s[peer],
    )
    return Known(match, following, progress.acked_round, progress.probe_sent, last_contact_s)
