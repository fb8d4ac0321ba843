"""The listener that a pool of runners tells about its handlers."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from raftsched.client.worker.leases import HeldBlock


@dataclass(frozen=True, slots=True)
class Running:
    """An execution whose handler has begun and not ended; `started_ms` by the wall clock."""

    block: HeldBlock
    index: int
    started_ms: int


class Watcher(Protocol):
    """Hears about handlers that run for long."""

    @property
    def started_after_s(self) -> float: ...

    def report_started(self, running: Sequence[Running]) -> None: ...

    def notice_sleep(self) -> None:
        """Stops and drops everything if the leases have ended while the machine was suspended."""

    def all_stuck(self, handlers: str) -> None:
        """Whether nothing can begin: handlers of these names were stopped, do not end, and hold every slot."""
