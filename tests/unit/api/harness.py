"""A test harness: the real client against an in-process node whose clock and workers the test controls."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from raftsched.client import Client
from raftsched.state.results import Leased
from tests.unit.api.support import LocalCore


@dataclass
class Harness:
    """A client and its node. The clock starts on Friday, 15 January 2027, at 08:00 UTC."""

    client: Client
    core: LocalCore

    @property
    def now(self) -> datetime:
        return datetime.fromtimestamp(self.core.now_ms / 1000, UTC)

    def advance(self, **span: float) -> None:
        self.core.now_ms += timedelta(**span) // timedelta(milliseconds=1)

    def fire_after(self, **span: float) -> None:
        self.advance(**span)
        self.core.fire()

    def lease_after(self, **span: float) -> Leased:
        """Fires, and leases everything to a new worker."""
        self.fire_after(**span)
        return self.core.lease(self.core.open_session())

    async def create(self, handler: str = "h", **settings: Any) -> int:
        return (await self.client.create(handler, **settings)).id

    async def ready(self, handler: str = "h", **settings: Any) -> int:
        """Creates a one-off and fires it."""
        job = await self.create(handler, **settings)
        self.core.fire()
        return job
