"""Tracks the membership changes and leadership transfers that callers have requested through this node.

Only the leader can carry them out. `membership_changes.py` sends each request to the current leader, and resends it
until the leader responds or the request times out.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import (
    CannotLead,
    LeaderNotReady,
    MemberExists,
    MembershipChangeInProgress,
    NodeNotFound,
    NoQuorum,
    OutcomeUnknown,
    PeersMissing,
    QuorumAtRisk,
    RaftschedError,
    TooManyRequests,
)

# The limit on pending requests. It can be low, because operators make these requests rarely and one at a time.
MAX_PENDING = 64
# The errors with which a leader can refuse a request, by the `reason` of its ChangeReply.
REFUSALS: dict[str, type[RaftschedError]] = {
    error_from_reply.reason: error_from_reply
    for error_from_reply in (
        CannotLead,
        LeaderNotReady,
        MemberExists,
        MembershipChangeInProgress,
        NodeNotFound,
        PeersMissing,
        QuorumAtRisk,
        TooManyRequests,
    )
}

Done = Callable[[RaftschedError | None], None]


@dataclass(slots=True, eq=False)
class PendingChange:
    """One pending request. `done` is called exactly once, with None for success or with the error."""

    request: peer_pb2.ChangeRequest
    done: Done
    deadline_s: float
    # The leader when the caller made the request, or 0 if none was known. A leadership transfer counts as done once
    # another node leads (the requested one, if the request names a target).
    first_leader: int
    # The leader that the request was last sent to (0: never sent), and the time to resend it.
    sent_to: int = 0
    resend_at_s: float = float("-inf")
    # The request number of every send so far. `request.id` is the last of them.
    numbers: list[int] = field(default_factory=list)
    # From the leader's response: a committed index at which the change is in effect. 0: no such response yet.
    index: int = 0
    # The leader's response to the last send, if that was LeaderNotReady (a temporary refusal, so the request is
    # resent). The caller gets this error if the deadline passes before the next send.
    not_ready_error: RaftschedError | None = None


class ChangeRequests:
    """The pending requests of this node, oldest first. This class sends nothing itself.

    `MembershipChanges` adds requests, takes those that are due to be sent, and passes in the leader's responses.

    Invariant: a request is in `_pending` exactly until its `done` is called.
    """

    def __init__(self, numbers: Iterator[int], *, node_id: int, resend_after_s: float, not_ready_s: float) -> None:
        """A request is resent after `resend_after_s` without a response, and `not_ready_s` after LeaderNotReady."""
        self._node_id = node_id
        self._resend_after_s = resend_after_s
        self._not_ready_s = not_ready_s
        self._request_numbers = numbers
        self._pending: list[PendingChange] = []

    def __len__(self) -> int:
        return len(self._pending)

    def add(self, request: peer_pb2.ChangeRequest, done: Done, *, leader: int, deadline_s: float) -> None:
        """Adds a request. `leader` is the current leader, or 0. Raises TooManyRequests."""
        if len(self._pending) >= MAX_PENDING:
            raise TooManyRequests()
        self._pending.append(PendingChange(request, done, deadline_s, leader))

    def take_due(self, leader: int, now_s: float) -> list[peer_pb2.ChangeRequest]:
        """Returns the requests to send to `leader` now, each with a new request number, and records them as sent."""
        due = []
        for pending in self._pending:
            if pending.index == 0 and (pending.sent_to != leader or pending.resend_at_s <= now_s):
                pending.sent_to, pending.resend_at_s = leader, now_s + self._resend_after_s
                # If the leader refused the previous send with LeaderNotReady, that error is forgotten. This send may
                # succeed, so a caller that times out must not get the earlier refusal.
                pending.not_ready_error = None
                pending.request.id = next(self._request_numbers)
                pending.numbers.append(pending.request.id)
                due.append(pending.request)
        return due

    def on_accepted(self, number: int, index: int) -> None:
        """Records the leader's response to request `number`: the change is in effect at the committed `index`."""
        if (pending := self._find(number)) is not None:
            pending.index = index
            if pending.request.remove == self._node_id:
                # A removed node may never receive the entry that removes it, so it cannot wait to apply that entry.
                self._finish(pending, None)

    def on_refused(self, number: int, error: RaftschedError, now_s: float) -> None:
        """Records the leader's refusal of request `number`.

        The refusal of an earlier send does not end the request, because the leader may still carry out the latest send.
        """
        if (pending := self._find(number)) is None:
            return
        if number != pending.request.id:
            # This refusal arrived after a resend, so responses take longer than the resend interval. The next resend is
            # delayed. Otherwise the refusal of the latest send would also arrive after a resend, and none would ever
            # count.
            pending.resend_at_s = now_s + 3 * self._resend_after_s
        elif isinstance(error, LeaderNotReady):
            pending.not_ready_error = error
            pending.resend_at_s = now_s + self._not_ready_s
        else:
            self._finish(pending, error)

    def poll(self, *, leader: int, applied_index: int, is_member: bool, now_s: float) -> None:
        """Finishes the requests that have taken effect on this node, and fails those that are past their deadline."""
        for pending in list(self._pending):
            request = pending.request
            is_other_leader = leader not in (0, pending.first_leader) and request.transfer in (0, leader)
            if (
                0 < pending.index <= applied_index
                or (request.WhichOneof("change") == "transfer" and is_other_leader)
                or (request.remove == self._node_id and not is_member)
            ):
                self._finish(pending, None)
            elif pending.deadline_s <= now_s:
                self._finish(pending, pending.not_ready_error or (OutcomeUnknown() if pending.sent_to else NoQuorum()))

    def fail_all(self, error: RaftschedError) -> None:
        """Fails all requests.

        A request that was never sent gets `error`. Any other gets OutcomeUnknown, because a leader may still carry it
        out.
        """
        for pending in list(self._pending):
            self._finish(pending, OutcomeUnknown() if pending.sent_to else error)

    def _find(self, number: int) -> PendingChange | None:
        return next((pending for pending in self._pending if number in pending.numbers), None)

    def _finish(self, pending: PendingChange, error: RaftschedError | None) -> None:
        self._pending.remove(pending)
        pending.done(error)


def error_from_reply(reason: str, message: str) -> RaftschedError:
    """Rebuilds the error that a leader sent in a ChangeReply."""
    return REFUSALS.get(reason, RaftschedError)(message)
