"""The interface through which the runner pool and its watchdog notify their owner, which is usually `Link`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from raftsched.client.worker.leases import HeldLeaseBlock


@dataclass(frozen=True, slots=True)
class Running:
    """An execution whose handler is running. `started_ms` is read from the wall clock."""

    block: HeldLeaseBlock
    index: int
    started_ms: int


class PoolListener(Protocol):
    """Receives events about long-running handlers, and about *stuck* ones, which keep running after being stopped."""

    @property
    def started_after_s(self) -> float:
        """How long a handler must run before `report_started` reports it to the cluster as RUNNING."""
        ...

    def report_started(self, running: Sequence[Running]) -> None: ...

    def check_clock(self) -> None:
        """Acts on time that has passed while no timer could run.

        It stops all handlers if their leases may have expired during a system suspend, and releases the waiting
        executions if they have waited too long to start.
        """

    def all_stuck(self, handlers: str) -> None:
        """Called when stuck handlers occupy every slot. `handlers` lists their names."""
