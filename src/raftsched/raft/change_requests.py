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
    QuorumAtRisk,
    RaftschedError,
    TooManyRequests,
)

# The limit on pending requests. It can be low, because operators make these requests rarely and one at a time.
MAX_WAITING = 64
# The errors with which a leader can refuse a request, by the `reason` of its ChangeReply.
REFUSALS: dict[str, type[RaftschedError]] = {
    refusal.reason: refusal
    for refusal in (
        CannotLead,
        LeaderNotReady,
        MemberExists,
        MembershipChangeInProgress,
        NodeNotFound,
        QuorumAtRisk,
        TooManyRequests,
    )
}

Done = Callable[[RaftschedError | None], None]


@dataclass(slots=True, eq=False)
class Waiting:
    """One pending request. `done` is called exactly once, with None for success or with the error."""

    request: peer_pb2.ChangeRequest
    done: Done
    deadline_s: float
    # The leader when the caller made the request, or 0 if none was known. A transfer needs a different leader to
    # succeed.
    first_leader: int
    # The leader that the request was last sent to (0: never sent), and the time to resend it.
    asked: int = 0
    ask_at_s: float = float("-inf")
    # The request number of every send so far. `request.id` is the last of them.
    questions: list[int] = field(default_factory=list)
    # From the leader's response: a committed index at which the change is in effect. 0: no such response yet.
    index: int = 0
    # The leader's LeaderNotReady response to the last send. The caller gets this error if the deadline passes now.
    not_yet: RaftschedError | None = None


class ChangeRequests:
    """The pending requests of this node, oldest first. This class sends nothing itself.

    `MembershipChanges` adds requests, takes those that are due to be sent, and passes in the leader's responses.

    Invariant: a request is in `_pending` exactly until its `done` is called.
    """

    def __init__(self, questions: Iterator[int], *, node_id: int, ask_again_s: float, not_ready_s: float) -> None:
        """A request is resent after `resend_after_s` without a response, and `not_ready_s` after LeaderNotReady."""
        self._node_id = node_id
        self._ask_again_s = ask_again_s
        self._not_ready_s = not_ready_s
        self._questions = questions
        self._waiting: list[Waiting] = []

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, request: peer_pb2.ChangeRequest, done: Done, *, leader: int, deadline_s: float) -> None:
        """Adds a request. `leader` is the current leader, or 0. Raises TooManyRequests."""
        if len(self._waiting) >= MAX_WAITING:
            raise TooManyRequests()
        self._waiting.append(Waiting(request, done, deadline_s, leader))

    def to_ask(self, leader: int, now_s: float) -> list[peer_pb2.ChangeRequest]:
        """Returns the requests to send to `leader` now, each with a new request number, and records them as sent."""
        due = []
        for waiting in self._waiting:
            if waiting.index == 0 and (waiting.asked != leader or waiting.ask_at_s <= now_s):
                waiting.asked, waiting.ask_at_s = leader, now_s + self._ask_again_s
                # The earlier LeaderNotReady no longer describes the outcome, because this send may succeed.
                waiting.not_yet = None
                waiting.request.id = next(self._questions)
                waiting.questions.append(waiting.request.id)
                due.append(waiting.request)
        return due

    def done_at(self, number: int, index: int) -> None:
        """Records the leader's response to request `number`: the change is in effect at the committed `index`."""
        if (waiting := self._find(number)) is not None:
            waiting.index = index
            if waiting.request.remove == self._node_id:
                # A removed node may never receive the entry that removes it, so it cannot wait to apply that entry.
                self._end(waiting, None)

    def refused(self, number: int, error: RaftschedError, now_s: float) -> None:
        """Records the leader's refusal of request `number`.

        The refusal of an earlier send does not end the request, because the leader may still carry out the latest send.
        """
        if (waiting := self._find(number)) is None:
            return
        if number != waiting.request.id:
            # Responses take longer than the resend interval. The next resend is delayed, or it would make the response
            # to the latest send stale as well.
            waiting.ask_at_s = now_s + 3 * self._ask_again_s
        elif isinstance(error, LeaderNotReady):
            waiting.not_yet = error
            waiting.ask_at_s = now_s + self._not_ready_s
        else:
            self._end(waiting, error)

    def step(self, *, leader: int, applied_index: int, is_member: bool, now_s: float) -> None:
        """Finishes the requests that have taken effect on this node, and fails those that are past their deadline."""
        for waiting in list(self._waiting):
            request = waiting.request
            is_other_leader = leader not in (0, waiting.first_leader) and request.transfer in (0, leader)
            if (
                0 < waiting.index <= applied_index
                or (request.WhichOneof("change") == "transfer" and is_other_leader)
                or (request.remove == self._node_id and not is_member)
            ):
                self._end(waiting, None)
            elif waiting.deadline_s <= now_s:
                self._end(waiting, waiting.not_yet or (OutcomeUnknown() if waiting.asked else NoQuorum()))

    def fail_all(self, error: RaftschedError) -> None:
        """Fails all requests. A request that was never sent gets `error`; any other gets OutcomeUnknown, because a
        leader may still carry it out.
        """
        for waiting in list(self._waiting):
            self._end(waiting, OutcomeUnknown() if waiting.asked else error)

    def _find(self, number: int) -> Waiting | None:
        return next((waiting for waiting in self._waiting if number in waiting.questions), None)

    def _end(self, waiting: Waiting, error: RaftschedError | None) -> None:
        self._waiting.remove(waiting)
        waiting.done(error)


def refusal(reason: str, message: str) -> RaftschedError:
    """Rebuilds the error that a leader sent in a ChangeReply."""
    return REFUSALS.get(reason, RaftschedError)(message)
