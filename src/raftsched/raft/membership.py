"""The cluster's membership (Raft's configuration), and its history in the log.

`roster.py` keeps the history in step with the log, and `membership_changes.py` makes the changes.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import StoreCorrupt


@dataclass(frozen=True, slots=True)
class Member:
    """One node of the cluster, with its client address as "host:port".

    A non-voter is a learner: it receives every entry, but is not part of any quorum.
    """

    node_id: int
    address: str
    is_voter: bool


@dataclass(frozen=True)
class Membership:
    """The members by node id, in ascending order. It is immutable: each change returns a new Membership."""

    members: Mapping[int, Member]

    @classmethod
    def of_voters(cls, peers: Collection[int]) -> "Membership":
        """Returns the membership of a new cluster, in which all `peers` vote. `peers` may map ids to addresses."""
        addresses = peers if isinstance(peers, Mapping) else dict.fromkeys(peers, "")
        return cls({number: Member(number, addresses[number], is_voter=True) for number in sorted(addresses)})

    @classmethod
    def unpack(cls, content: bytes) -> "Membership":
        """Parses a serialized internal.v1.Membership. Raises StoreCorrupt."""
        try:
            message = command_pb2.Membership.FromString(content)
        except DecodeError as error:
            raise StoreCorrupt("a membership in the log or the state cannot be read") from error
        members = {one.node: Member(one.node, one.address, one.voter) for one in message.members}
        if not any(member.is_voter for member in members.values()):
            raise StoreCorrupt("a membership in the log or the state has no voters")
        return cls(members)

    def pack(self) -> bytes:
        return command_pb2.Membership(
            members=[
                command_pb2.Member(node=member.node_id, address=member.address, voter=member.is_voter)
                for member in self.members.values()
            ]
        ).SerializeToString()

    @cached_property
    def voters(self) -> frozenset[int]:
        return frozenset(number for number, member in self.members.items() if member.is_voter)

    @cached_property
    def learners(self) -> frozenset[int]:
        return frozenset(self.members) - self.voters

    @cached_property
    def quorum(self) -> int:
        """The size of a majority of the voters."""
        return len(self.voters) // 2 + 1

    def with_learner(self, node_id: int, address: str) -> "Membership":
        members = {**self.members, node_id: Member(node_id, address, is_voter=False)}
        return Membership(dict(sorted(members.items())))

    def with_voter(self, node_id: int) -> "Membership":
        """Returns the membership with this learner promoted to a voter."""
        return Membership({**self.members, node_id: replace(self.members[node_id], is_voter=True)})

    def without(self, node_id: int) -> "Membership":
        return Membership({number: member for number, member in self.members.items() if number != node_id})


class MembershipHistory:
    """The last applied membership, and all later ones in the log.

    As in Raft, the newest membership in the log is in effect, whether or not it is committed. The earlier ones are kept
    because the log may be truncated. Only `Roster` changes this object.

    Invariant: `_kept` is a non-empty list of (entry index, membership) in log order. Its first item is applied, so a
    truncation never removes it. `current` is the membership of its last item.
    """

    def __init__(self, index: int, membership: Membership) -> None:
        """Starts from the last applied membership and its index. Index 0 means that it is from this node's settings."""
        self._kept = [(index, membership)]
        self.current = membership

    def __iter__(self) -> Iterator[Membership]:
        return (membership for _, membership in self._kept)

    def possible_voters(self, commit_index: int) -> frozenset[int]:
        """Returns every node that may be a voter.

        These are the voters of the newest committed membership and of all later ones, and the current learners, whose
        promotion this node may have missed.
        """
        following = [*(index for index, _ in self._kept[1:]), None]
        possible = [
            membership
            for (_, membership), next_index in zip(self._kept, following, strict=True)
            if next_index is None or next_index > commit_index
        ]
        return frozenset(self.current.learners).union(*(membership.voters for membership in possible))

    @property
    def index(self) -> int:
        """The index of the entry that holds `current`."""
        return self._kept[-1][0]

    @property
    def applied_index(self) -> int:
        """The index of the entry that holds the last applied membership."""
        return self._kept[0][0]

    def appended(self, index: int, membership: Membership) -> None:
        self._kept.append((index, membership))
        self.current = membership

    def truncated(self, index: int) -> bool:
        """Drops the memberships from `index` on, after a log truncation. Returns whether any was dropped."""
        kept = [one for one in self._kept[1:] if one[0] < index]
        is_changed = len(kept) < len(self._kept) - 1
        self._kept[1:] = kept
        self.current = self._kept[-1][1]
        return is_changed

    def applied(self, index: int) -> None:
        """Records that the entry at `index` is applied, and drops the memberships that it supersedes."""
        while len(self._kept) > 1 and self._kept[1][0] <= index:
            del self._kept[0]
