"""Checks job keys: a key never has two jobs that have begun, and the arguments of its last send run.

A job begins only when the cancelled handlers and the descendants of its key's other jobs have ended, and a bulk replay
skips outdated dead letters. No job absorbs the sends of two tenants.

A job's key is found through its payload, which names the send. The cluster's own rows of keys are not used.
"""

import math
from collections import defaultdict
from dataclasses import dataclass

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import rows
from tests.sim.actors.worker_state import LeasedExecution
from tests.sim.checks.accounting import OVER
from tests.sim.checks.cleanup_watch import CleanupWatch
from tests.sim.checks.ledger import Ledger
from tests.sim.checks.tree_watch import Origin
from tests.sim.world.timeline import Violation

# A handler and a job key.
Key = tuple[str, str]


@dataclass(eq=False, slots=True)
class Call:
    """The span of true time in which a call took effect. Without a confirmation, it may take effect at any time."""

    asked_us: int
    confirmed_us: float = math.inf


@dataclass(frozen=True, slots=True)
class Send:
    key: Key
    call: Call
    position: int
    # False with "keep" or "skip", which may drop the send's arguments.
    must_run: bool

    def precedes(self, other: "Send") -> bool:
        if self.call is other.call:
            return self.position < other.position
        return self.call.confirmed_us < other.call.asked_us


class JobKeyWatch:
    """Compares the calls of clients with the leases and runs that follow. Raises Violation."""

    def __init__(self, ledger: Ledger, cleanups: CleanupWatch) -> None:
        self._ledger, self._cleanups = ledger, cleanups
        # By payload, which is unique.
        self.sends: dict[str, Send] = {}
        # The cancels, by key or by id, that were not refused.
        self.cancels: defaultdict[Key, list[Call]] = defaultdict(list)
        # The handlers that have ignored a cancel.
        self.ignoring: set[LeasedExecution] = set()
        # The dead letters that a client has tried to replay by id, and those whose replay was checked.
        self.replayed: set[int] = set()
        # Each execution's row at its latest lease, and those of the executions that have not ended.
        self._leased: dict[int, rows.ExecutionRow] = {}
        self._begun: set[int] = set()
        # For each job that was leased, the root of its tree; and the key of each root.
        self._roots: dict[int, int] = {}
        self._keys: dict[int, Key] = {}
        # Whether the cluster has reached the level for that, and the tenant of each job that a send has got since.
        self.separates_tenants = False
        self._tenants: dict[int, str] = {}

    def check_tenant(self, job: int, tenant: str) -> None:
        if self._tenants.setdefault(job, tenant) != tenant:
            raise Violation(f"job {job} has been changed by the calls of two tenants")

    def execution_changed(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        row = rows.ExecutionRow.unpack(execution_row)
        self.separates_tenants = context.level >= levels.KEYS_OF_TENANTS
        self._cleanups.execution_changed(context, execution, execution_row)
        if row.status in OVER:
            self._begun.discard(execution)
            if row.replayed_as not in (0, rows.DISCARDED) and execution not in self.replayed and row.job in self._keys:
                self.replayed.add(execution)
                if any(job > row.job and key == self._keys[row.job] for job, key in self._keys.items()):
                    raise Violation(f"execution {execution} was replayed in bulk, although it is outdated")
        elif row.status == ExecutionState.LEASED:
            payload = context.writer.get(context.tables.payloads, execution_row[rows.EXECUTION_JOB]).decode()
            self._roots[row.job] = self._roots.get(Origin.parse(payload).parent, row.job)
            if execution not in self._begun and (send := self.sends.get(payload)):
                self._keys[row.job] = send.key
                self._check_begin(context, row.job, send.key)
            self._leased[execution] = row
            self._begun.add(execution)

    def _check_begin(self, context: ApplyContext, job: int, key: Key) -> None:
        def is_rival(row: rows.ExecutionRow) -> bool:
            return self._roots[row.job] != job and self._keys.get(self._roots[row.job]) == key

        for row in filter(is_rival, map(self._leased.__getitem__, sorted(self._begun))):
            if row.job in self._keys:
                raise Violation(f"two jobs of the key {key} have begun: {row.job} and {job}")
            # A job whose ancestors retention has removed is an ordinary job.
            if self._roots[row.job] not in self._ledger.archive.payloads:
                raise Violation(f"job {job} has begun before the end of job {row.job}, a descendant with its key")
        for root in (self._roots[cleanup.parent] for cleanup in self._cleanups.unfinished()):
            if root != job and self._keys.get(root) == key and root not in self._ledger.archive.payloads:
                raise Violation(f"job {job} has begun before the end of a cleanup below job {root}, which has its key")
        for row in filter(is_rival, (self._leased[one.execution] for one in self.ignoring if not one.is_over)):
            # After the grant timeout, a delayed heartbeat may have lost the lease.
            if (session := context.sessions.get(row.session)) and context.now_ms < row.leased_ms + session.ttl_ms // 2:
                raise Violation(f"job {job} has begun beside a cancelled handler with its key")

    def check_finally(self) -> None:
        """Checks that a handler has begun with each confirmed send or a later one, unless a cancel came later."""
        ran: defaultdict[Key, list[Send]] = defaultdict(list)
        for send in filter(None, map(self.sends.get, self._ledger.payloads.values())):
            ran[send.key].append(send)
        for payload, send in self.sends.items():
            is_cancelled = any(cancel.confirmed_us >= send.call.asked_us for cancel in self.cancels[send.key])
            if send.must_run and send.call.confirmed_us < math.inf and not is_cancelled:
                self._ledger.count("checked sends")
                if all(other.precedes(send) for other in ran[send.key]):
                    raise Violation(f"the last send is lost: {send.key} ran neither with {payload!r} nor a later one")
