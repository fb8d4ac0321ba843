"""Large requests share a budget."""

import asyncio

from raftsched.api.calls.large_requests import BUDGET_BYTES, LargeRequests
from raftsched.model.errors import TooManyRequests


async def test_large_requests_are_refused_until_earlier_calls_have_ended() -> None:
    requests, large = LargeRequests(), bytes(BUDGET_BYTES // 32)

    async def call(data: bytes) -> type:
        return type(requests.parse(len, data))

    assert await asyncio.gather(*map(call, [large] * 33 + [b"small"])) == [int] * 32 + [TooManyRequests, int]
    assert await call(large) is int
