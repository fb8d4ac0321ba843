"""Changes of the cluster that callers asked this node for. Each is sent to the leader until it is answered."""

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

# Operators ask, seldom and one at a time.
MAX_WAITING = 64
# The leader's refusals, by the reason on the wire.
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
    """`done` is called once. `index`: the leader's answer, the change holds from this entry on."""

    request: peer_pb2.ChangeRequest
    done: Done
    deadline_s: float
    # The leader when the change was first asked for; 0: unknown.
    first_leader: int
    # The node that was asked last, and when to ask again.
    asked: int = 0
    ask_at_s: float = float("-inf")
    # A number for each time that it was put; `request` has the latest.
    questions: list[int] = field(default_factory=list)
    index: int = 0
    # The leader's last reason for putting the change off.
    not_yet: RaftschedError | None = None


class ChangeRequests:
    def __init__(self, questions: Iterator[int], *, node_id: int, ask_again_s: float, not_ready_s: float) -> None:
        """A question without an answer is asked again after `ask_again_s`, one that came too early after
        `not_ready_s`."""
        self._node_id = node_id
        self._ask_again_s = ask_again_s
        self._not_ready_s = not_ready_s
        self._questions = questions
        self._waiting: list[Waiting] = []

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, request: peer_pb2.ChangeRequest, done: Done, *, leader: int, deadline_s: float) -> None:
        """Raises TooManyRequests."""
        if len(self._waiting) >= MAX_WAITING:
            raise TooManyRequests()
        self._waiting.append(Waiting(request, done, deadline_s, leader))

    def to_ask(self, leader: int, now_s: float) -> list[peer_pb2.ChangeRequest]:
        """The requests to send to this leader now."""
        due = []
        for waiting in self._waiting:
            if waiting.index == 0 and (waiting.asked != leader or waiting.ask_at_s <= now_s):
                waiting.asked, waiting.ask_at_s = leader, now_s + self._ask_again_s
                # A change that was not yet possible may be made from now on.
                waiting.not_yet = None
                waiting.request.id = next(self._questions)
                waiting.questions.append(waiting.request.id)
                due.append(waiting.request)
        return due

    def done_at(self, number: int, index: int) -> None:
        """The leader says that the change holds from this entry on."""
        if (waiting := self._find(number)) is not None:
            waiting.index = index
            if waiting.request.remove == self._node_id:
                # Nobody sends a removed node the entry that removes it.
                self._end(waiting, None)

    def refused(self, number: int, error: RaftschedError, now_s: float) -> None:
        """The leader says why not. The refusal of an earlier question is void: the latest may be carried out."""
        if (waiting := self._find(number)) is None:
            return
        if number != waiting.request.id:
            # The line is slow, so the latest question gets more time before another one makes its answer void too.
            waiting.ask_at_s = now_s + 3 * self._ask_again_s
        elif isinstance(error, LeaderNotReady):
            waiting.not_yet = error
            waiting.ask_at_s = now_s + self._not_ready_s
        else:
            self._end(waiting, error)

    def step(self, *, leader: int, applied_index: int, is_member: bool, now_s: float) -> None:
        """Ends the requests that are done or overdue."""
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
        """Fails the requests with `error` if no leader was asked. Otherwise a leader may carry out the change yet."""
        for waiting in list(self._waiting):
            self._end(waiting, OutcomeUnknown() if waiting.asked else error)

    def _find(self, number: int) -> Waiting | None:
        return next((waiting for waiting in self._waiting if number in waiting.questions), None)

    def _end(self, waiting: Waiting, error: RaftschedError | None) -> None:
        self._waiting.remove(waiting)
        waiting.done(error)


def refusal(reason: str, message: str) -> RaftschedError:
    """The error that a leader sent."""
    return REFUSALS.get(reason, RaftschedError)(message)
