"""The base class of the parts of Client: the attributes and methods that each part needs from the whole."""

from collections.abc import AsyncIterator
from typing import Any

from raftsched.client.transport.channels import ChannelPool


class ClientPart:
    """Client itself makes the calls."""

    namespace: str
    _pool: ChannelPool
    _timeout_s: float
    _index: int

    def _read(self, linearizable: bool) -> Any:
        raise NotImplementedError

    async def _call(self, method: Any, request: Any) -> Any:
        raise NotImplementedError

    async def _mutate(self, method: Any, request: Any, work_s: float = 0.0) -> Any:
        raise NotImplementedError

    async def _create(self, request: Any) -> Any:
        raise NotImplementedError

    def _pages(self, method: Any, request: Any, linearizable: bool, items: Any, value: Any) -> AsyncIterator[Any]:
        raise NotImplementedError
