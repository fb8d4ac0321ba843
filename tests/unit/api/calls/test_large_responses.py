"""Large responses take turns."""

import asyncio
from typing import Any

import pytest

from raftsched.api.calls import large_responses
from raftsched.api.calls.large_responses import AT_ONCE, LARGE_BYTES, MAX_UNSENT, LargeResponses
from raftsched.v1.execution_pb2 import GetResultResponse
from tests.waiting import eventually


async def read(size_bytes: int, _context: object) -> GetResultResponse:
    return GetResultResponse(result=bytes(size_bytes))


@pytest.mark.parametrize("is_slow", [False, True])
async def test_a_large_response_waits_until_another_is_sent_or_slow(
    is_slow: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_responses, "LONGEST_TURN_S", 0 if is_slow else 3_600)
    responses, sending, sent = LargeResponses(), list[int](), asyncio.Event()

    async def call(size_bytes: int, context: Any = None) -> None:
        sending.append(len((await responses.read(read, size_bytes, context)).result))
        await sent.wait()

    calls = asyncio.gather(*map(call, [LARGE_BYTES] * (AT_ONCE + 1) + [1]))
    if is_slow:
        await eventually(lambda: len(sending) == AT_ONCE + 2, "all are being sent")
    sent.set()
    await calls
    assert sending == [LARGE_BYTES] * AT_ONCE + [1, LARGE_BYTES]


async def test_callers_that_read_nothing_hold_a_limited_number_of_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_responses, "LONGEST_TURN_S", 0)
    responses, sending = LargeResponses(), list[int]()

    async def call(number: int, context: Any = None) -> None:
        await responses.read(read, LARGE_BYTES, context)
        sending.append(number)
        await asyncio.Event().wait()

    calls = [asyncio.create_task(call(number)) for number in range(2 * MAX_UNSENT)]
    await eventually(lambda: len(sending) == MAX_UNSENT, "the limit is reached")
    calls[0].cancel()
    await eventually(lambda: len(sending) == MAX_UNSENT + 1, "one more is being sent")
    assert sorted(sending) == [*range(MAX_UNSENT + 1)]
    for one in calls:
        one.cancel()
    await asyncio.wait(calls)


async def test_calls_that_read_twice_do_not_wait_for_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """Over HTTP, a call with a job's name and If-Match gets the job once for its id, and once for its etag."""
    monkeypatch.setattr(large_responses, "LONGEST_TURN_S", 0)
    responses = LargeResponses()

    async def call(context: Any = None) -> None:
        for _ in range(2):
            await responses.read(read, LARGE_BYTES, context)
            await asyncio.sleep(0)

    calls = asyncio.gather(*(call() for _ in range(2 * MAX_UNSENT)))
    await eventually(calls.done, "all calls have ended")
    await calls
