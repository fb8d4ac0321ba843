"""Verification of one node: reads its whole state and log in search of damage, and compares with the other nodes.

A Verify command marks an entry. Every node, when it has applied it, commits, takes a view of exactly that state and has
every row hashed beside its work; then every entry of its log is checked. Nodes tell each other their hashes. The
majority is right: a node with another content is damaged, and so is one that cannot read all it has.
"""

import logging
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftsched.dispatch.cluster_view import VerificationView
from raftsched.internal.v1 import report_pb2
from raftsched.model.errors import StoreCorrupt
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Background, Clock
from raftsched.state.machine import Machine
from raftsched.store.content import content_hash
from raftsched.store.environment import CORRUPTION_ERRORS, DetachedView, Store
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

# The reader works so long at a stretch, then rests in proportion to its share.
STRETCH_S = 0.005
_UNDECIDED = (cluster_pb2.VERIFICATION_STATE_RUNNING, cluster_pb2.VERIFICATION_STATE_ALONE)
_DAMAGED = (cluster_pb2.VERIFICATION_STATE_DAMAGED, cluster_pb2.VERIFICATION_STATE_DIFFERS)


class _CancelledError(Exception):
    """The reading was ended: the node stops, a newer one begins, the state is to be replaced, or the disk fills up."""


@dataclass(frozen=True, slots=True)
class _Found:
    content_hash: bytes
    rows: int
    log_entries: int


@dataclass(slots=True, eq=False)
class _Check:
    """One verification on this node. `state` is a raftsched.v1.VerificationState."""

    index: int
    began_s: float
    cancelled: threading.Event = field(default_factory=threading.Event)
    state: int = cluster_pb2.VERIFICATION_STATE_RUNNING
    found: _Found | None = None
    duration_ms: int = 0
    problem: str = ""
    same: tuple[int, ...] = ()
    other: tuple[int, ...] = ()


class Verifications:
    """On the core thread; only the reading itself happens in the background. At most one runs, the newest."""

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
        share: float,
    ) -> None:
        """`members`: the nodes whose majority decides. `share`: the reader's fraction of the time, up to 1."""
        self._node_id = node_id
        self._members = members
        self._machine = machine
        self._store = store
        self._log = log
        self._clock = clock
        self._background = background
        self._share = share
        self._check: _Check | None = None
        # The views of the reading under way, and of readings that wait for a cancelled one to end.
        self._held: list[DetachedView] = []
        # Peer -> the index and hash of the newest verification that it has completed.
        self._peers: dict[int, tuple[int, bytes]] = {}

    def start(self) -> None:
        """The entry just applied asks for it. Commits, so that a reader sees exactly this state."""
        if self._check is not None:
            self._check.cancelled.set()
        self._machine.commit()
        check = self._check = _Check(self._machine.applied_index, self._clock.monotonic())
        logger.info("verifying state and log", extra={"index": check.index})
        held = self._store.hold()
        self._held.append(held)
        pace = _Pace(check.cancelled, held, self._share, self._store.path)
        self._background.submit(
            partial(_read, held, self._store.path, self._log, pace), partial(self._finished, check, held)
        )

    def poll(self) -> None:
        """Takes note of a reading that has ended."""
        self._background.poll()

    def reported(self, peer: int, verified: report_pb2.Verified) -> None:
        """Takes in a peer's hash."""
        self._peers[peer] = (verified.index, verified.content_hash)
        self._judge()

    def report(self) -> report_pb2.Verified | None:
        """This node's hash, for the others to compare with."""
        if self._check is None or self._check.found is None:
            return None
        return report_pb2.Verified(index=self._check.index, content_hash=self._check.found.content_hash)

    @property
    def began_s(self) -> float | None:
        """The start of the newest verification, by the monotonic clock; None: there was none since the node's start."""
        return self._check.began_s if self._check is not None else None

    @property
    def problem(self) -> str:
        """Why this node must not serve any more; empty when there is no reason."""
        return self._check.problem if self._check is not None and self._check.state in _DAMAGED else ""

    def view(self) -> VerificationView | None:
        check = self._check
        if check is None:
            return None
        found = check.found or _Found(b"", 0, 0)
        return VerificationView(
            index=check.index,
            state=check.state,
            content_hash=found.content_hash.hex(),
            state_rows=found.rows,
            log_entries=found.log_entries,
            duration_ms=check.duration_ms,
            problem=check.problem,
            same=check.same,
            other=check.other,
        )

    def close(self) -> None:
        """Ends the current reading, and waits for it."""
        if self._check is not None:
            self._check.cancelled.set()
        self._background.close()
        for held in self._held:
            held.close()

    def _finished(self, check: _Check, held: DetachedView, found: _Found | None, error: Exception | None) -> None:
        held.close()
        self._held.remove(held)
        check.duration_ms = round((self._clock.monotonic() - check.began_s) * 1000)
        if isinstance(error, StoreCorrupt):
            check.state, check.problem = cluster_pb2.VERIFICATION_STATE_DAMAGED, error.message
        elif isinstance(error, _CancelledError | OSError):
            check.state, check.problem = cluster_pb2.VERIFICATION_STATE_CANCELLED, str(error)
        elif error is not None:
            raise error
        else:
            check.found = found
        if check.state == cluster_pb2.VERIFICATION_STATE_CANCELLED and check.problem:
            logger.warning("gave up verifying state and log: %s", check.problem, extra={"index": check.index})
        elif check is self._check:
            self._judge()
            logger.info("verified state and log", extra={"index": check.index, "duration_ms": check.duration_ms})

    def _judge(self) -> None:
        check = self._check
        if check is None or check.found is None:
            return
        hashes = {peer: told for peer, (index, told) in self._peers.items() if index == check.index}
        hashes[self._node_id] = own = check.found.content_hash
        check.same = tuple(sorted({*check.same, *(peer for peer, told in hashes.items() if told == own)}))
        check.other = tuple(sorted({*check.other, *(peer for peer, told in hashes.items() if told != own)}))
        # A majority's verdict stands when the peers go on to their next verification.
        if check.state not in _UNDECIDED:
            return
        members = self._members()
        votes = Counter(told for peer, told in hashes.items() if peer in members)
        # None when this node has no vote and has not heard from those that have one.
        winner, count = max(votes.items(), key=lambda vote: vote[1], default=(own, 0))
        # Less than a majority decides nothing: of two nodes that differ either may be the damaged one.
        if count <= len(members) // 2:
            check.state = cluster_pb2.VERIFICATION_STATE_ALONE
        elif winner == own:
            check.state = cluster_pb2.VERIFICATION_STATE_SAME
        else:
            check.state = cluster_pb2.VERIFICATION_STATE_DIFFERS
            check.problem = (
                f"the content of {self._store.path / 'data.mdb'} differs from that of a majority of the nodes"
            )


class _Pace:
    """The reader's regular callback: rests, since the node's own work comes first, and ends a cancelled reading.

    It also ends a reading that takes too much room. No page of a state is reused while that state is read, so a large
    and busy state would fill the disks of all nodes at the same time.
    """

    def __init__(self, cancelled: threading.Event, held: DetachedView, share: float, directory: Path) -> None:
        self._cancelled = cancelled
        self._held = held
        self._rest_per_work = 1 / share - 1
        self._since_s = time.monotonic()
        self._directory = directory
        self._must_stay_free = shutil.disk_usage(directory).free // 2

    def __call__(self) -> None:
        if self._rest_per_work > 0:
            worked_s = time.monotonic() - self._since_s
            if worked_s >= STRETCH_S:
                self._cancelled.wait(worked_s * self._rest_per_work)
                self._since_s = time.monotonic()
        if self._cancelled.is_set() or self._held.is_blocking_store:
            raise _CancelledError
        if (free := shutil.disk_usage(self._directory).free) < self._must_stay_free:
            raise _CancelledError(f"half of what was free on the disk was used up meanwhile, {free >> 20} MiB are left")


def _read(held: DetachedView, state: Path, log: RaftLog, pace: _Pace) -> _Found:
    """Runs in the background. The view of the state is let go before the log is read."""
    try:
        digest, rows = content_hash(held.view, pace)
    except CORRUPTION_ERRORS as error:
        raise StoreCorrupt(f"{state / 'data.mdb'} is damaged: {error}") from error
    finally:
        held.close()
    return _Found(digest, rows, log.check(pace))
