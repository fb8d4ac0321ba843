"""Names the parts of ReadyQueue that a selection uses. ready.py documents them."""

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.scheduler.cursors import Cursors
from raftsched.state.scheduler.key_queues import KeyQueues
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.selection import Selection
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.tenant_queues import TenantQueues
from raftsched.state.scheduler.throttles import Waiter
from raftsched.store.arrays import Ints, Mask, Records


class Source(Protocol):
    suspicion: int
    accounts: Accounts
    cursors: Cursors
    key_queues: KeyQueues
    statuses: Callable[[Ints], Ints]
    are_spared: Callable[[Ints, int], Mask]

    @property
    def newest_tenant(self) -> int: ...
    def deselect(self, selection: Selection, records: Records) -> None: ...
    def select_also(self, selection: Selection, record: Records) -> None: ...
    def open_priorities(self, queue: int, allowance: Allowance) -> Mapping[int, TenantQueues]: ...
    def wait(self, queue: int, allowance: Allowance, slot: int, waiter: Waiter) -> None: ...
    def read_records(self, ids: Ints) -> Records: ...
    def can_run(self, handlers: HandlerSet, records: Records) -> Mask: ...
    def readmit(self, popped: Records, allowance: Allowance) -> None: ...
    def unpaused_queues(self) -> list[tuple[int, str]]: ...
    def limits_eased(self, slots: Sequence[int]) -> None: ...
