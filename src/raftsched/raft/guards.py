"""One guard for each hazard of pysyncobj. A guard filters a message, holds it back, or bounds a value.

The simulator takes each function here out in turn and must notice: see docs/consensus.md.
"""

import random
from collections.abc import Iterable, Mapping, Set
from typing import Any

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.log import RaftLog
from raftsched.raft.progress import RECOVERED

# --- terms and votes --------------------------------------------------------------------------------------------------


def tells_later_term(answer_term: int, term: int) -> bool:
    """The library learns terms only from requests. A deposed leader must learn them from answers too."""
    return answer_term > term


def disturbs_leader(request: peer_pb2.VoteRequest, *, hears_leader: bool) -> bool:
    """The library follows any candidate into a new term, even away from a healthy leader."""
    return hears_leader and not request.transfer


def uncounted_votes(voters: Set[int], counted: Set[int]) -> Set[int]:
    """The library counts messages, so a vote that arrived twice would count twice."""
    return voters - counted


def trusted_votes(has_joined: Mapping[int, bool], everyone: Set[int]) -> Set[int]:
    """Holds back the votes of emptied disks until everyone agrees. `has_joined` lists the nodes that agree so far.

    An emptied disk may have held committed entries, and its vote could elect a node that lacks them. Once everyone
    agrees, no log is ahead of the winner's. That includes learners: the candidate may have missed a promotion.
    """
    if has_joined.keys() >= everyone:
        return has_joined.keys()
    return {node for node, joined in has_joined.items() if joined}


# --- a new disk -------------------------------------------------------------------------------------------------------


def missing_answers(everyone: frozenset[int], answered: Set[int], *, has_mark: bool) -> frozenset[int]:
    """The library begins a new disk in term 0, and would help a deposed leader to commit. See recovery.py."""
    return frozenset() if has_mark else everyone - answered


def contact_time(stage: peer_pb2.RecoveryStage, now_s: float, answers_s: Iterable[float]) -> float:
    """The library keeps a leader in office by any answer, even from a node that cannot know of a later leader.

    That node's answer is only as recent as the oldest of the members' latest answers, `answers_s`.
    """
    return min(answers_s) if stage == peer_pb2.RECOVERY_STAGE_ASKING else now_s


# --- durability -------------------------------------------------------------------------------------------------------


def is_flushed(log: RaftLog, ticket: int) -> bool:
    """The library answers at once. A vote or a confirmation must wait until the disk backs it."""
    return ticket <= log.flushed_ticket


def flushed_end(log: RaftLog, matches: list[int], quorum: int) -> int:
    """The library counts the leader for its whole log. It sees unflushed entries only if the followers suffice."""
    return max(log.durable_index, sorted(matches)[-quorum] if len(matches) >= quorum else 0)


# --- a follower's log -------------------------------------------------------------------------------------------------


def known_entries(log: RaftLog, append: peer_pb2.AppendEntries) -> int:
    """Counts the leading entries that the log already has. The library would drop them and all that follow."""
    for count, entry in enumerate(append.entries):
        index = append.prev_index + 1 + count
        if index > log.base_index and log.term_at(index) != entry.term:
            return count
    return len(append.entries)


def proves_conflict(message: Mapping[str, Any]) -> bool:
    """The library cuts the log behind any message, even a heartbeat. Only an unknown entry proves the rest wrong."""
    return bool(message.get("entries"))


def verified_commit(append: peer_pb2.AppendEntries) -> int:
    """The library commits up to the log's end, which may hold entries that the leader never had."""
    return min(append.commit_index, append.prev_index + len(append.entries))


def conflict_hint(hint: int, commit_index: int) -> int:
    """The library goes back one entry for each round trip. The logs agree for certain at the commit index."""
    return min(hint, commit_index)


# --- answers ----------------------------------------------------------------------------------------------------------


def is_current_answer(answer_term: int, term: int) -> bool:
    """The library would count an answer to an earlier leadership, whose entries may have been replaced."""
    return answer_term == term


def counted_round(reply: peer_pb2.AppendReply, number: int) -> int:
    """The read round that an answer confirms. Both ends apply this, since either may run an earlier release.

    A refusal may answer a message of an earlier leadership, whose rounds had the same numbers.
    """
    return number if reply.success and reply.recovery == RECOVERED else 0


def first_question(rng: random.Random) -> int:
    """An answer may reach a later process than the one that asked, so each process counts from another number."""
    return 1 + rng.getrandbits(62)


def next_after_success(before: int, after: int) -> int:
    """The library goes back to the confirmed entry, and would send again the entries that are under way."""
    return max(before, after)


def is_stale_refusal(prev_index: int, match_index: int, probed_index: int | None) -> bool:
    """The library starts over at each refusal, but one gap causes a refusal of every message behind it."""
    return prev_index <= match_index or probed_index not in (None, prev_index)


def has_lost_entries(refusal: peer_pb2.AppendReply, match_index: int) -> bool:
    """The library never lowers a match index, so it would count an emptied disk for the entries that it once had."""
    return refusal.last_index < match_index
