"""Asks a worker for live output over one stream, at a pace that leaves room for its heartbeats and results.

It runs on the event loop, and does nothing between requests.
"""

import asyncio
import itertools
from collections.abc import Callable
from typing import NamedTuple

from raftsched.model.errors import ProtocolViolation
from raftsched.model.limits import OUTPUT_CHUNK_MAX_BYTES, OUTPUT_MAX_BYTES, OUTPUT_OFFSET_LIMIT
from raftsched.v1.worker_pb2 import OutputChunk, OutputRequest, ServerMessage

# The limits of one stream.
IN_FLIGHT = 4
REQUESTS_PER_S = 200
BYTES_PER_S = 1 << 20
# Chunks grow while a round trip is shorter than this, and shrink otherwise.
_ROUND_TRIP_S = 0.2
# A request without a response counts as in flight for this long, even if its caller has given up.
_FORGOTTEN_AFTER_S = 10.0


class _Open(NamedTuple):
    response: asyncio.Future[OutputChunk]
    sent_s: float
    expiry: asyncio.TimerHandle


class OutputChannel:
    """Invariant: each of the IN_FLIGHT turns is free, belongs to a request in `_open`, or is about to be freed."""

    def __init__(self, send: Callable[[ServerMessage], None]) -> None:
        self._send = send
        self._turns = asyncio.Semaphore(IN_FLIGHT)
        self._numbers = itertools.count(1)
        self._open: dict[int, _Open] = {}
        self._max_bytes = OUTPUT_MAX_BYTES

    async def ask(self, wanted: OutputRequest) -> OutputChunk:
        """Returns the worker's response. The caller must set a timeout."""
        await self._turns.acquire()
        loop, message = asyncio.get_running_loop(), ServerMessage(output_request=wanted)
        request = message.output_request
        request.request, request.max_bytes = next(self._numbers), min(wanted.max_bytes, self._max_bytes)
        expiry = loop.call_later(_FORGOTTEN_AFTER_S, self._forget, request.request)
        self._open[request.request] = opened = _Open(loop.create_future(), loop.time(), expiry)
        self._send(message)
        return await opened.response

    def receive(self, chunk: OutputChunk) -> None:
        """Handles a response. One to a request that is not open on this stream is ignored. Raises ProtocolViolation."""
        if (text_bytes := len(chunk.text.encode())) > OUTPUT_CHUNK_MAX_BYTES:
            raise ProtocolViolation("must not be longer than the request's max_bytes", field="output_chunk.text")
        if max(chunk.offset, chunk.size) > OUTPUT_OFFSET_LIMIT:
            raise ProtocolViolation(f"must be at most {OUTPUT_OFFSET_LIMIT:,}", field="output_chunk.offset/size")
        if (opened := self._open.pop(chunk.request, None)) is None:
            return
        loop = asyncio.get_running_loop()
        opened.expiry.cancel()
        loop.call_later(IN_FLIGHT * max(1 / REQUESTS_PER_S, text_bytes / BYTES_PER_S), self._turns.release)
        if loop.time() - opened.sent_s >= _ROUND_TRIP_S:
            self._max_bytes = max(self._max_bytes // 2, OUTPUT_MAX_BYTES)
        elif 2 * text_bytes > self._max_bytes:
            self._max_bytes = min(self._max_bytes * 2, OUTPUT_CHUNK_MAX_BYTES)
        if not opened.response.done():
            opened.response.set_result(chunk)

    def _forget(self, request: int) -> None:
        del self._open[request]
        self._turns.release()
