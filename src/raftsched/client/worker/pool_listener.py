"""The interface through which the runner pool and its watchdog notify their owner, which is usually `Link`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from raftsched.client.worker.leases import LeasedBlock


@dataclass(frozen=True, slots=True)
class Running:
    """An execution whose handler is running. `started_ms` is read from the wall clock."""

    block: LeasedBlock
    index: int
    started_ms: int


class PoolListener(Protocol):
    """Receives events about long-running handlers, and about *stuck* ones, which keep running after being stopped."""

    @property
    def started_after_s(self) -> float:
        """How long a handler must run before `report_started` has the cluster record it as RUNNING."""
        ...

    def report_started(self, running: Sequence[Running]) -> None: ...

    def check_suspend(self) -> None:
        """Checks for a system suspend, and stops all handlers if their leases may have expired during it."""

    def all_stuck(self, handlers: str) -> None:
        """Called when stuck handlers occupy every slot. `handlers` lists their names."""
