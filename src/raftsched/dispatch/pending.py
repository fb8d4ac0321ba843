"""Tracks the commands that this node has proposed until their results arrive, with retries and deadlines.

Every command is idempotent, so a command without a result is simply proposed again, under the same request number,
until its deadline. It runs on the core thread.

A command waits in Raft's queue behind the earlier ones of its urgency, even if it renews a session. So the *bulky*
commands of callers and workers, which have many bytes, take turns in a window that all other commands pass by.
"""

import heapq
from collections.abc import Callable
from dataclasses import dataclass

from raftsched.dispatch.urgency import urgency_of
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NoQuorum, OutcomeUnknown, RaftschedError, TooManyRequests
from raftsched.raft.command_queue import Urgency
from raftsched.state.results import Rejected, Result

# Each waiter keeps a serialized command, so this bounds memory. Further commands fail with TooManyRequests.
MAX_PENDING = 20_000
# This is longer than a command takes to commit under load, so retries are rare. It is shorter than an election, so a
# command that was lost on its way to the leader is retried before users notice.
REPROPOSE_AFTER_S = 1.0
# The command may be in an entry that this node has yet to apply, and a copy would put the node further behind. So a
# retry also waits until the log is applied as far as it reached then. That is checked this often.
RECHECK_S = 0.1
# A command above this size is bulky. Its retries wait longer, by the time that it takes at the slowest rate.
BULKY_BYTES = 256 << 10
_SLOWEST_BYTES_PER_S = 500_000
# The size of the bulky commands that are proposed at once, unless there is only one.
BULKY_WINDOW_BYTES = 4 << 20
# With this much waiting for the window, further commands are refused. Results get twice the room, and so go first.
MAX_DEFERRED_BYTES = 48 << 20
# A command waits for the window for at most this part of its timeout. The rest is for its commit.
_DEFERRED_FRACTION = 0.5

OnResult = Callable[[Result], None]
Propose = Callable[[bytes, int, Urgency], None]


@dataclass(slots=True)
class _Waiter:
    """One pending command: its serialized form, its number of operations, and its callback.

    `deadline_s` and `retry_s` are monotonic times. `proposed` is True once the replica has accepted the command. From
    then on it may be applied, even if no result ever arrives.
    """

    data: bytes
    ops: int
    urgency: Urgency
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
        # By request: the sizes of the bulky commands in the window, and of those that wait for it, oldest first.
        self._in_window: dict[int, int] = {}
        self._deferred: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._waiters)

    def submit(
        self,
        command: command_pb2.Command,
        ops: int,
        on_result: OnResult,
        *,
        now_s: float,
        timeout_s: float,
        may_defer: bool = False,
    ) -> None:
        """Proposes `command`, and calls `on_result` once with its result or with `Rejected`.

        `ops` is the command's size in operations, for batching. `now_s` is the monotonic clock. The command is rejected
        at once if the table is full or the replica refuses it. With `may_defer`, a bulky command uses the window.
        """
        if len(self._waiters) >= MAX_PENDING:
            on_result(Rejected(TooManyRequests()))
            return
        request = self._next_request
        self._next_request += 1
        command.origin = self._node_id
        command.request = request
        urgency = urgency_of(command)
        waiter = _Waiter(command.SerializeToString(), ops, urgency, on_result, now_s + timeout_s, now_s, False)
        self._waiters[request] = waiter
        if not may_defer or len(waiter.data) <= BULKY_BYTES:
            self._try_propose(request, waiter, now_s)
        elif sum(self._deferred.values()) >= MAX_DEFERRED_BYTES * (2 if command.HasField("ack") else 1):
            self._refuse_bulky(request)
        else:
            self._deferred[request] = len(waiter.data)
            self._set_alarm(request, waiter, now_s + timeout_s * _DEFERRED_FRACTION)
            self._fill_window(now_s)

    def _fill_window(self, now_s: float) -> None:
        while self._deferred:
            request, size_bytes = next(iter(self._deferred.items()))
            if self._in_window and sum(self._in_window.values()) + size_bytes > BULKY_WINDOW_BYTES:
                return
            self._in_window[request] = self._deferred.pop(request)
            self._try_propose(request, self._waiters[request], now_s)

    def _refuse_bulky(self, request: int) -> None:
        self.resolve(request, Rejected(TooManyRequests("This node gets more data than it can replicate; try again.")))

    def resolve(self, request: int, result: Result) -> bool:
        """Passes a result to its waiter. Returns False if there is no such waiter, or none any more."""
        waiter = self._waiters.pop(request, None)
        if waiter is None:
            return False
        if len(waiter.data) > BULKY_BYTES:
            self._in_window.pop(request, None)
            self._deferred.pop(request, None)
        waiter.on_result(result)
        return True

    def is_of_this_process(self, request: int) -> bool:
        """Whether this process numbered the request, rather than this node before a restart."""
        return self._first_request <= request < self._next_request

    def poll(self, now_s: float) -> float | None:
        """Fills the window, retries commands without a result, and fails overdue ones.

        Returns the monotonic time of the next call, or None.
        """
        while self._alarms:
            if self._deferred:
                self._fill_window(now_s)
            alarm_s, request = self._alarms[0]
            waiter = self._waiters.get(request)
            if waiter is not None and alarm_s > now_s:
                return alarm_s
            heapq.heappop(self._alarms)
            if waiter is None:
                continue
            if request in self._deferred:
                self._refuse_bulky(request)
            elif waiter.deadline_s <= now_s:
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
            # A node that was frozen may have overdue commands, whose request ids the cluster no longer has.
            if request not in self._deferred and now_s < waiter.deadline_s:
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
            self._propose(waiter.data, waiter.ops, waiter.urgency)
            waiter.proposed = True
            self.proposals += 1
        except RaftschedError as error:
            # A command that was never accepted fails now; it may be too large, for example. One that was accepted
            # before may still be applied, so it keeps waiting.
            if not waiter.proposed:
                self.resolve(request, Rejected(error))
                return
        waiter.retry_index = None
        self._set_alarm(request, waiter, now_s + REPROPOSE_AFTER_S + len(waiter.data) // _SLOWEST_BYTES_PER_S)

    def _set_alarm(self, request: int, waiter: _Waiter, retry_s: float) -> None:
        waiter.retry_s = retry_s
        heapq.heappush(self._alarms, (min(waiter.retry_s, waiter.deadline_s), request))
