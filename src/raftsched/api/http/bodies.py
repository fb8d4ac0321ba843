"""Receives HTTP request bodies within bounds on size, time and total memory.

A body that exceeds a bound raises `Problem`, the exception that becomes an HTTP error response.
"""

import asyncio
import codecs
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError

from raftsched.api.calls.interceptor import MAX_JOB_REQUEST_BYTES, MAX_REQUEST_BYTES, PAYLOAD_ADVICE
from raftsched.api.calls.large_requests import MEDIUM_BYTES
from raftsched.api.http.mapping import json_text
from raftsched.api.http.problems import Problem, problem_of_error
from raftsched.common.heap_trimming import HeapTrimmer
from raftsched.model.content_types import is_json
from raftsched.model.errors import TooManyRequests

# MAX_JOB_BYTES fits a job with the largest payload, even if JSON escapes all characters beyond ASCII. MAX_BATCH_BYTES,
# for calls that create many jobs, fits the largest batch with its payloads in base64.
MAX_BYTES = 2 << 20
MAX_JOB_BYTES = 13 << 20
MAX_BATCH_BYTES = 32 << 20
# The number of JSON values in a body is bounded too, because a parsed value takes up to a hundred bytes however short
# its text is.
MAX_VALUES = 1_000_000
# The bound on all buffered bodies together. Bodies of up to SMALL_BYTES are always accepted: the limit on connections
# already bounds their total.
MAX_BUFFERED_BYTES = 64 << 20
SMALL_BYTES = 16 << 10
# A body may stall for this long, and must otherwise arrive at the minimum rate.
STALL_TIMEOUT_S = 10.0
MIN_BYTES_PER_S = 10_000
# `curl -d` sends this type by default, so it is parsed as JSON too. An HTML form on another site can also send it, but
# `cross_site.py` refuses such requests by their origin.
_CURL_DEFAULT = "application/x-www-form-urlencoded"


class Bodies:
    """Tracks the memory that the request bodies of one server occupy."""

    def __init__(self) -> None:
        self._buffered_bytes = 0
        self._trimmer = HeapTrimmer()

    @asynccontextmanager
    async def receive(self, request: web.Request, max_bytes: int) -> AsyncIterator[bytes]:
        """Yields the body, which counts against MAX_BUFFERED_BYTES until the `async with` block ends.

        Raises Problem.
        """
        if request.body_exists:
            _check_headers(request)
            _check_size(request.content_length or 0, max_bytes)
            if request.version >= HttpVersion11 and request.headers.get("Expect", "").lower() == "100-continue":
                await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                # aiohttp takes any output for the beginning of the response.
                request.writer.output_size = 0
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + STALL_TIMEOUT_S
        received, size = bytearray(), 0
        try:
            while piece := await _next_piece(request, deadline_s):
                deadline_s = min(deadline_s + len(piece) / MIN_BYTES_PER_S, loop.time() + STALL_TIMEOUT_S)
                size += len(piece)
                self._buffered_bytes += len(piece)
                _check_size(size, max_bytes)
                if size > SMALL_BYTES and self._buffered_bytes > MAX_BUFFERED_BYTES:
                    raise problem_of_error(
                        TooManyRequests("This node is buffering too many large requests; try again.")
                    )
                received += piece
            body = bytes(received)
            received.clear()
            yield body
        finally:
            received.clear()
            self._buffered_bytes -= size
            if size > MEDIUM_BYTES:
                self._trimmer.postpone()


def max_bytes_of(method: str) -> int:
    """Returns the limit on the body for the RPC with this gRPC path."""
    if method not in MAX_REQUEST_BYTES:
        return MAX_BYTES
    return MAX_BATCH_BYTES if MAX_REQUEST_BYTES[method] > MAX_JOB_REQUEST_BYTES else MAX_JOB_BYTES


async def defer_continue(_request: web.Request) -> None:
    """Replaces aiohttp's response to `Expect`, so that `Bodies.receive` can refuse a body before its upload."""


def parse_body(body: bytes) -> Any:
    """Parses a JSON body. An empty body counts as an empty object. Raises Problem."""
    if len(body) > MAX_VALUES and json_text.has_more_values(body, MAX_VALUES):
        raise Problem(
            "BODY_TOO_LARGE",
            f"The body has more than {MAX_VALUES:,} values; send it in parts, or a payload as payload_text.",
        )
    try:
        return json_text.parse(body.removeprefix(codecs.BOM_UTF8) or b"{}")
    except ValueError as error:
        raise Problem("MALFORMED_REQUEST", f"The body cannot be read as JSON: {error}.") from None


async def _next_piece(request: web.Request, deadline_s: float) -> bytes:
    try:
        async with asyncio.timeout_at(deadline_s):
            return await request.content.readany()
    except TimeoutError:
        # Setting an exception on the body makes the connection close after the response.
        request.content.set_exception(web.RequestPayloadError())
        raise Problem("BODY_TOO_SLOW", "The rest of the body did not arrive in time; nothing was changed.") from None
    except (web.RequestPayloadError, HttpProcessingError, ConnectionError):
        raise Problem("MALFORMED_REQUEST", "The body is cut off or badly chunked; nothing was changed.") from None


def _check_headers(request: web.Request) -> None:
    if request.headers.get("Content-Encoding", "identity").lower() != "identity":
        raise Problem("UNSUPPORTED_MEDIA_TYPE", "Send the body uncompressed.", headers={"Accept-Encoding": "identity"})
    content_type = request.headers.get("Content-Type", _CURL_DEFAULT)
    if content_type != _CURL_DEFAULT and not is_json(content_type):
        raise Problem("UNSUPPORTED_MEDIA_TYPE", "Send the body as JSON, with Content-Type: application/json.")


def _check_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        advice = f" {PAYLOAD_ADVICE}" if max_bytes >= MAX_JOB_BYTES else ""
        raise Problem(
            "BODY_TOO_LARGE", f"The body is larger than {max_bytes >> 20} MiB, the limit for this call.{advice}"
        )
