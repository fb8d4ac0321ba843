"""Tracks the commands that this node has proposed until their results arrive, with retries and deadlines.

Every command is idempotent, so a command without a result is simply proposed again, under the same request number,
until its deadline. It runs on the core thread.
"""

import heapq
from collections.abc import Callable
from dataclasses import dataclass

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NoQuorum, OutcomeUnknown, RaftschedError, TooManyRequests
from raftsched.state.results import Rejected, Result

# Each waiter keeps a serialized command, so this bounds memory. Further commands fail with TooManyRequests.
MAX_PENDING = 20_000
# This is longer than a command takes to commit under load, so retries are rare. It is shorter than an election, so a
# command that was lost on its way to the leader is retried before users notice.
REPROPOSE_AFTER_S = 1.0
# The command may be in an entry that this node has yet to apply, and a copy would put the node further behind. So a
# retry also waits until the log is applied as far as it reached then. That is checked this often.
RECHECK_S = 0.1

OnResult = Callable[[Result], None]
Propose = Callable[[bytes, int], None]


@dataclass(slots=True)
class _Waiter:
    """One pending command: its serialized form, its number of operations, and its callback.

    `deadline_s` and `retry_s` are monotonic times. `proposed` is True once the replica has accepted the command. From
    then on it may be applied, even if no result ever arrives.
    """

    data: bytes
    ops: int
    on_result: OnResult
    deadline_s: float
    retry_s: float
    proposed: bool
    # The log's last index when the next retry came due; None until then.
    retry_index: int | None = None


class PendingTable:
    """The pending commands, by request number. It is used only on the core thread.

    Requests are numbered from `first_request`. A restarted node must choose it far from every number that it used
    before, or it could take the result of an old command for that of a new one.

    Invariants: each waiter's callback is called exactly once, and each waiter has at least one item in `_alarms`.
    """

    def __init__(
        self,
        *,
        node_id: int,
        first_request: int,
        propose: Propose,
        log_position: Callable[[], tuple[int, int]] = lambda: (0, 0),
    ) -> None:
        """`log_position` returns the applied index and the log's last index."""
        self._log_position = log_position
        self._node_id = node_id
        self._first_request = first_request
        self._next_request = first_request
        self._propose = propose
        # How many proposals the replica has accepted, including retries.
        self.proposals = 0
        # The commands that await their result, by request number.
        self._waiters: dict[int, _Waiter] = {}
        # A min-heap of (time, request), with the earlier of each waiter's retry and deadline. The items of finished
        # waiters are dropped when they reach the top.
        self._alarms: list[tuple[float, int]] = []

    def __len__(self) -> int:
        return len(self._waiters)

    def submit(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, now_s: float, timeout_s: float
    ) -> None:
        """Proposes `command`, and calls `on_result` once with its result or with `Rejected`.

        `ops` is the command's size in operations, for batching. `now_s` is the monotonic clock. The command is rejected
        at once if the table is full or the replica refuses it.
        """
        if len(self._waiters) >= MAX_PENDING:
            on_result(Rejected(TooManyRequests()))
            return
        request = self._next_request
        self._next_request += 1
        command.origin = self._node_id
        command.request = request
        waiter = _Waiter(command.SerializeToString(), ops, on_result, now_s + timeout_s, now_s, False)
        self._waiters[request] = waiter
        self._try_propose(request, waiter, now_s)

    def resolve(self, request: int, result: Result) -> bool:
        """Passes a result to its waiter. Returns False if there is no such waiter, or none any more."""
        waiter = self._waiters.pop(request, None)
        if waiter is None:
            return False
        waiter.on_result(result)
        return True

    def is_of_this_process(self, request: int) -> bool:
        """Whether this process numbered the request, rather than this node before a restart."""
        return self._first_request <= request < self._next_request

    def poll(self, now_s: float) -> float | None:
        """Retries commands without a result, and fails overdue ones.

        Returns the monotonic time of the next call, or None.
        """
        while self._alarms:
            alarm_s, request = self._alarms[0]
            waiter = self._waiters.get(request)
            if waiter is not None and alarm_s > now_s:
                return alarm_s
            heapq.heappop(self._alarms)
            if waiter is None:
                continue
            if waiter.deadline_s <= now_s:
                error = OutcomeUnknown() if waiter.proposed else NoQuorum()
                self.resolve(request, Rejected(error))
            elif waiter.retry_s <= now_s:
                self._retry(request, waiter, now_s)
        return None

    def propose_all_again(self, now_s: float) -> None:
        """Proposes every pending command again.

        Call it when the leader changes, as the old one may have dropped them.
        """
        for request, waiter in list(self._waiters.items()):
            self._try_propose(request, waiter, now_s)

    def fail_all(self, error: RaftschedError) -> None:
        """Fails every waiter at shutdown: with `error` if its command was never proposed, else with OutcomeUnknown."""
        for request, waiter in list(self._waiters.items()):
            self.resolve(request, Rejected(OutcomeUnknown() if waiter.proposed else error))

    def _retry(self, request: int, waiter: _Waiter, now_s: float) -> None:
        applied_index, last_index = self._log_position()
        waiter.retry_index = min(waiter.retry_index or last_index, last_index)
        if applied_index >= waiter.retry_index:
            self._try_propose(request, waiter, now_s)
        else:
            self._set_alarm(request, waiter, now_s + RECHECK_S)

    def _try_propose(self, request: int, waiter: _Waiter, now_s: float) -> None:
        try:
            self._propose(waiter.data, waiter.ops)
            waiter.proposed = True
            self.proposals += 1
        except RaftschedError as error:
            # A command that was never accepted fails now; it may be too large, for example. One that was accepted
            # before may still be applied, so it keeps waiting.
            if not waiter.proposed:
                self.resolve(request, Rejected(error))
                return
        waiter.retry_index = None
        self._set_alarm(request, waiter, now_s + REPROPOSE_AFTER_S)

    def _set_alarm(self, request: int, waiter: _Waiter, retry_s: float) -> None:
        waiter.retry_s = retry_s
        heapq.heappush(self._alarms, (min(waiter.retry_s, waiter.deadline_s), request))
