"""The guards: one small function for each way in which pysyncobj alone would break Raft's safety or liveness.

A guard filters a message, defers it, or bounds a value. Each docstring says what the guard returns, and what the
library would do without it. The simulator's mutation tests disable each function in turn and must detect a violation;
see docs/consensus.md.
"""

import random
from collections.abc import Iterable, Mapping, Set
from typing import Any

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.log import RaftLog
from raftsched.raft.progress import RECOVERED

# --- terms and votes --------------------------------------------------------------------------------------------------


def carries_later_term(response_term: int, term: int) -> bool:
    """Whether a response carries a later term than this node's.

    The library learns terms only from requests, but a deposed leader must learn them from responses too.
    """
    return response_term > term


def disturbs_leader(request: peer_pb2.VoteRequest, *, has_live_leader: bool) -> bool:
    """Whether a vote request must be refused because this node has a live leader.

    The library would follow any candidate into a new term. A leadership transfer is exempt.
    """
    return has_live_leader and not request.transfer


def uncounted_votes(voters: Set[int], counted: Set[int]) -> Set[int]:
    """Returns the voters whose votes have not been counted yet.

    The library counts messages, so it would count a duplicated vote twice.
    """
    return voters - counted


def trusted_votes(has_joined: Mapping[int, bool], everyone: Set[int]) -> Set[int]:
    """Returns the nodes whose votes count: those that have joined, or all of them if the vote is unanimous.

    `has_joined` has a key for each node that has granted its vote. The value is whether that node has *joined*: whether
    its current disk has at some time held all committed entries. Any other node may have lost committed entries with
    its disk, so its vote could elect a candidate that lacks them. The library would count that vote.

    If `everyone` agrees, no log is ahead of the candidate's. `everyone` includes learners, because the candidate may
    have missed a promotion.
    """
    if has_joined.keys() >= everyone:
        return has_joined.keys()
    return {node for node, joined in has_joined.items() if joined}


# --- recovery from a lost disk ----------------------------------------------------------------------------------------


def missing_responses(everyone: frozenset[int], responded: Set[int], *, has_barrier: bool) -> frozenset[int]:
    """Returns the members that have yet to report their term to a node with an empty disk.

    The library would start that node in term 0, where it would accept a deposed leader's entries and help to commit
    them. `has_barrier` means that the other voters have committed a no-op that the node sent after its start. That
    proves that its leader is not deposed, so no responses are needed; see recovery.py.
    """
    return frozenset() if has_barrier else everyone - responded


def contact_time(stage: peer_pb2.RecoveryStage, now_s: float, responses_s: Iterable[float]) -> float:
    """Returns the time at which a follower's response counts as contact, for the leader's quorum check.

    The library counts any response, even from a node that has lost its disk and is still asking for the current term.
    Such a node cannot know of a later leader, so it could keep a deposed leader in office. Its response is therefore
    dated back to the oldest time in `responses_s`, which has every follower's latest response. It then counts only
    while all followers respond, in which case no later leader can have gone unnoticed.
    """
    return min(responses_s) if stage == peer_pb2.RECOVERY_STAGE_ASKING else now_s


# --- durability -------------------------------------------------------------------------------------------------------


def is_flushed(log: RaftLog, ticket: int) -> bool:
    """Whether the log flush numbered `ticket` has finished.

    The library responds at once, but a vote or an acknowledgement must not be sent before it is on disk.
    """
    return ticket <= log.flushed_ticket


def flushed_end(log: RaftLog, matches: list[int], quorum: int) -> int:
    """Returns the last index that the library may see when it advances the commit index.

    The library counts the leader's whole log as replicated, even the unflushed part. So it sees an unflushed entry only
    if the followers' match indexes, `matches`, form a quorum without the leader.
    """
    return max(log.durable_index, sorted(matches)[-quorum] if len(matches) >= quorum else 0)


# --- a follower's log -------------------------------------------------------------------------------------------------


def known_entries(log: RaftLog, append: peer_pb2.AppendEntries) -> int:
    """Returns how many leading entries of the message the log already has.

    The library would truncate the log at the first of them, and so lose the entries that follow the message.
    """
    for count, entry in enumerate(append.entries):
        index = append.prev_index + 1 + count
        if index > log.base_index and log.term_at(index) != entry.term:
            return count
    return len(append.entries)


def proves_conflict(message: Mapping[str, Any]) -> bool:
    """Whether a message, stripped of its known entries, may truncate the log.

    The library truncates after any AppendEntries, even a heartbeat. But only an entry that the log lacks proves that
    the rest of the log conflicts.
    """
    return bool(message.get("entries"))


def verified_commit(append: peer_pb2.AppendEntries) -> int:
    """Returns the leader's commit index, capped at the last index that this message proves to match.

    The library would commit up to the end of the follower's log, which may have entries that the leader never had.
    """
    return min(append.commit_index, append.prev_index + len(append.entries))


def conflict_hint(hint: int, commit_index: int) -> int:
    """Returns the index after which the leader should resend entries, following a log mismatch.

    `hint` is the library's suggestion, which goes back only one entry per round trip. The logs are certain to match at
    the follower's `commit_index`, so the result is at most that.
    """
    return min(hint, commit_index)


# --- responses --------------------------------------------------------------------------------------------------------


def is_current_response(response_term: int, term: int) -> bool:
    """Whether a response is from the current term.

    The library would count a response to this node's leadership in an earlier term, whose entries may have been
    overwritten since.
    """
    return response_term == term


def counted_round(reply: peer_pb2.AppendReply, number: int) -> int:
    """Returns the ReadIndex round that a reply confirms: `number`, or 0 if it confirms none.

    A round is a numbered heartbeat with which a leader checks, before a linearizable read, that it still leads. Only a
    successful reply counts, and not from a node that is recovering from a lost disk. A refusal may respond to a message
    from an earlier term, and round numbers restart with each term.
    """
    return number if reply.success and reply.recovery == RECOVERED else 0


def first_request_number(rng: random.Random) -> int:
    """Returns a random first request number for this process.

    A response may arrive after a restart, and must not match a request of the new process.
    """
    return 1 + rng.getrandbits(62)


def next_after_success(before: int, after: int) -> int:
    """Returns the next index after a successful reply, given its values before and after the library saw the reply.

    The library goes back to the acknowledged entry, and would resend the entries in flight.
    """
    return max(before, after)


def is_stale_refusal(prev_index: int, match_index: int, probed_index: int | None) -> bool:
    """Whether a refusal of AppendEntries is outdated and must be ignored.

    After one lost message, the follower refuses every later message in flight, and the library would resend the entries
    at each of those refusals. `prev_index` is that of the refused message. While the leader searches for the index at
    which the logs match, `probed_index` is the `prev_index` that it is trying; otherwise it is None.
    """
    return prev_index <= match_index or probed_index not in (None, prev_index)


def has_lost_entries(refusal: peer_pb2.AppendReply, match_index: int) -> bool:
    """Whether a follower's log ends before its match index.

    The library never lowers a match index, so it would keep counting a node that has lost its disk for the entries that
    it once had.
    """
    return refusal.last_index < match_index
