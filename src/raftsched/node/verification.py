"""Verifies a node's data: scans its whole state and log for corruption, and compares the state with the other nodes'.

When a node applies a Verify command, it commits the state and begins a scan of exactly that index. A background
thread hashes every row of the scan, and then checks every log entry. The nodes exchange their hashes in their reports.
A node is corrupt if it cannot read all its data, or if its hash differs from the majority's.
"""

import logging
import threading
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model.errors import NodeNotReady, StoreCorrupt
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Background, Clock
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.scan import Scan
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

_UNDECIDED = (cluster_pb2.VERIFICATION_STATE_RUNNING, cluster_pb2.VERIFICATION_STATE_ALONE)
_CORRUPT = (cluster_pb2.VERIFICATION_STATE_DAMAGED, cluster_pb2.VERIFICATION_STATE_DIFFERS)

TIMER_CHECK_EVERY_S = 1.0
# The timer's interval is at least this many times the duration of the leader's last verification. A new verification
# cancels a running one, and slower nodes need time to finish.
DURATIONS_BETWEEN = 3


class _CancelledError(Exception):
    """The scan was aborted because of a stop or a newer scan."""


@dataclass(frozen=True, slots=True)
class _ScanResult:
    content_hash: bytes
    rows: int
    log_entries: int


@dataclass(slots=True, eq=False)
class _Check:
    """One verification on this node, of the state at `index`. The background thread reads only `cancelled`.

    `state` is a raftsched.v1.VerificationState. `result` is set once the scan has succeeded. `same` holds the nodes
    whose hashes equal this node's, and `other` those whose hashes differ.
    """

    index: int
    began_s: float
    cancelled: threading.Event = field(default_factory=threading.Event)
    state: cluster_pb2.VerificationState = cluster_pb2.VERIFICATION_STATE_RUNNING
    result: _ScanResult | None = None
    duration_ms: int = 0
    problem: str = ""
    same: tuple[int, ...] = ()
    other: tuple[int, ...] = ()


class Verifications:
    """Runs this node's verifications. Only the scan runs in the background; all fields change on the core thread.

    Invariant: `_check` is the newest verification, and every older scan has been cancelled. A majority's verdict on it
    is final.
    """

    def __init__(
        self,
        *,
        node_id: int,
        members: Callable[[], Collection[int]],
        machine: Machine,
        store: Store,
        log: RaftLog,
        clock: Clock,
        background: Background,
    ) -> None:
        """`members` returns the nodes whose majority decides."""
        self._node_id = node_id
        self._members = members
        self._machine = machine
        self._store = store
        self._log = log
        self._clock = clock
        self._background = background
        self._check: _Check | None = None
        # By peer: the index and hash of the newest verification that it has completed.
        self._peers: dict[int, tuple[int, bytes]] = {}

    def start(self) -> None:
        """Starts verifying the state as of the Verify entry that was just applied, and cancels any older scan."""
        if self._check is not None:
            self._check.cancelled.set()
        self._machine.commit()
        check = self._check = _Check(self._machine.applied_index, self._clock.monotonic())
        logger.info("verifying state and log", extra={"index": check.index})
        scan = Scan(self._store)
        try:
            scan.begin(lambda _view: None)
        except StoreCorrupt as error:
            self._finished(check, None, error)
        else:
            self._background.submit(partial(_scan, scan, self._log, check.cancelled), partial(self._finished, check))

    def poll(self) -> None:
        """Handles the result of a finished scan."""
        self._background.poll()

    def reported(self, peer: int, verified: report_pb2.Verified) -> None:
        """Records a peer's hash, and compares it with this node's."""
        self._peers[peer] = (verified.index, verified.content_hash)
        self._compare_hashes()

    def report(self) -> report_pb2.Verified | None:
        """Returns this node's hash for its peers, or None unless the newest scan has succeeded."""
        if self._check is None or self._check.result is None:
            return None
        return report_pb2.Verified(index=self._check.index, content_hash=self._check.result.content_hash)

    @property
    def began_s(self) -> float | None:
        """The monotonic time at which the newest verification began, or None if this process has run none."""
        return self._check.began_s if self._check is not None else None

    @property
    def problem(self) -> str:
        """The corruption for which this node must stop serving, or "" if none was found."""
        return self._check.problem if self._check is not None and self._check.state in _CORRUPT else ""

    def view(self) -> cluster_pb2.GetVerificationResponse | None:
        check = self._check
        if check is None:
            return None
        result = check.result or _ScanResult(b"", 0, 0)
        return cluster_pb2.GetVerificationResponse(
            node=self._node_id,
            index=check.index,
            state=check.state,
            content_hash=result.content_hash.hex(),
            state_rows=result.rows,
            log_entries=result.log_entries,
            duration_ms=check.duration_ms,
            problem=check.problem,
            same=check.same,
            other=check.other,
        )

    def close(self) -> None:
        """Cancels the running scan, and waits for it to end."""
        if self._check is not None:
            self._check.cancelled.set()
        self._background.close()

    def _finished(self, check: _Check, result: _ScanResult | None, error: Exception | None) -> None:
        check.duration_ms = round((self._clock.monotonic() - check.began_s) * 1000)
        if isinstance(error, StoreCorrupt):
            check.state, check.problem = cluster_pb2.VERIFICATION_STATE_DAMAGED, error.message
        elif isinstance(error, _CancelledError | OSError):
            check.state, check.problem = cluster_pb2.VERIFICATION_STATE_CANCELLED, str(error)
        elif isinstance(error, NodeNotReady):
            # A snapshot has replaced the state, which deserves no warning.
            check.state = cluster_pb2.VERIFICATION_STATE_CANCELLED
        elif error is not None:
            raise error
        else:
            check.result = result
        if check.state == cluster_pb2.VERIFICATION_STATE_CANCELLED and check.problem:
            logger.warning("aborted the verification of state and log: %s", check.problem, extra={"index": check.index})
        elif check is self._check:
            self._compare_hashes()
            logger.info("verified state and log", extra={"index": check.index, "duration_ms": check.duration_ms})

    def _compare_hashes(self) -> None:
        """Compares the hashes of the newest verification, and sets its verdict once a majority agrees."""
        check = self._check
        if check is None or check.result is None:
            return
        hashes = {peer: content for peer, (index, content) in self._peers.items() if index == check.index}
        hashes[self._node_id] = own = check.result.content_hash
        check.same = tuple(sorted({*check.same, *(peer for peer, content in hashes.items() if content == own)}))
        check.other = tuple(sorted({*check.other, *(peer for peer, content in hashes.items() if content != own)}))
        # A majority's verdict is final, even when the peers later report a newer verification.
        if check.state not in _UNDECIDED:
            return
        members = self._members()
        votes = Counter(content for peer, content in hashes.items() if peer in members)
        # `votes` is empty if this node is a learner and has no hash from a voter yet.
        winner, count = max(votes.items(), key=lambda vote: vote[1], default=(own, 0))
        # Less than a majority decides nothing: of two nodes that differ, either may be the corrupt one.
        if count <= len(members) // 2:
            check.state = cluster_pb2.VERIFICATION_STATE_ALONE
        elif winner == own:
            check.state = cluster_pb2.VERIFICATION_STATE_SAME
        else:
            check.state = cluster_pb2.VERIFICATION_STATE_DIFFERS
            check.problem = (
                f"the content of {self._store.path / 'data.mdb'} differs from that of a majority of the nodes"
            )


class VerifyTimer:
    """Makes the leader start a verification periodically, to find a corrupt node while a majority is still intact.

    The engine polls this timer at least once a second while this node leads. `every_ms` 0 disables it.
    """

    def __init__(
        self, *, every_ms: int, machine: Machine, verifications: Verifications, submit: Submit, clock: Clock
    ) -> None:
        self._every_ms = every_ms
        self._machine = machine
        self._verifications = verifications
        self._submit = submit
        self._clock = clock
        self._started_s = self._check_at_s = clock.monotonic()

    def poll(self, now_s: float) -> None:
        if not self._every_ms or now_s < self._check_at_s:
            return
        self._check_at_s = now_s + TIMER_CHECK_EVERY_S
        newest = self._verifications.view()
        if newest is not None and newest.state == cluster_pb2.VERIFICATION_STATE_RUNNING:
            return
        if self._elapsed_ms(now_s) >= max(self._every_ms, DURATIONS_BETWEEN * newest.duration_ms if newest else 0):
            self._check_at_s = float("inf")
            self._submit(command_pb2.Command(verify=command_pb2.Verify()), 1, self._on_result)

    def _elapsed_ms(self, now_s: float) -> float:
        """Returns the time since the last verification began, as the replicated state records it."""
        since_ms, now_ms = self._machine.unverified_since_ms(), self._clock.wall_ms()
        # A start in the future was recorded before the clocks were corrected, and is ignored.
        if 0 < since_ms <= now_ms:
            return now_ms - since_ms
        return 1000 * (now_s - (self._verifications.began_s or self._started_s))

    def _on_result(self, _result: Result) -> None:
        self._check_at_s = self._clock.monotonic() + TIMER_CHECK_EVERY_S


def _scan(scan: Scan, log: RaftLog, cancelled: threading.Event) -> _ScanResult:
    """Hashes the state and checks the log, in the background."""

    def give_way() -> None:
        if cancelled.is_set():
            raise _CancelledError
        scan.pace.give_way()

    with closing(scan):
        digest, rows = content_hash(scan, give_way)
    return _ScanResult(digest, rows, log.check(give_way))
