"""Checks job keys: a key never has two jobs that have begun, and the arguments of its last send run.

A job's key is found through its payload, which names the send. The cluster's own rows of keys are not used.
"""

import math
from collections import defaultdict
from dataclasses import dataclass

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import rows
from tests.sim.checks.accounting import OVER
from tests.sim.checks.ledger import Ledger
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

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        # By payload, which is unique.
        self.sends: dict[str, Send] = {}
        # The cancels, by key or by id, that were not refused.
        self.cancels: defaultdict[Key, list[Call]] = defaultdict(list)
        # The executions with keys that were leased and have not ended.
        self._begun: dict[int, Key] = {}

    def execution_changed(self, context: ApplyContext, execution: int, row: bytes) -> None:
        if row[rows.EXECUTION_STATUS] in OVER:
            self._begun.pop(execution, None)
        elif row[rows.EXECUTION_STATUS] == ExecutionState.LEASED and execution not in self._begun:
            payload = context.writer.get(context.tables.payloads, row[rows.EXECUTION_JOB])
            if send := self.sends.get(payload.decode()):
                if others := [other for other, key in self._begun.items() if key == send.key]:
                    raise Violation(f"two jobs of the key {send.key} have begun: executions {[*others, execution]}")
                self._begun[execution] = send.key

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
