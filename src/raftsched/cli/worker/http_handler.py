"""The handler of `raftsched worker --http`: posts each execution to a URL, and maps the response to its outcome."""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from http import HTTPStatus
from urllib.parse import quote

import aiohttp

from raftsched.client import Context
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate
from raftsched.client.messages.results import MAX_RESULT_BYTES, MAX_SMALL_RESULT_BYTES, JsonResult, too_large
from raftsched.common import masking
from raftsched.common.version import VERSION
from raftsched.model.content_types import is_json
from raftsched.model.http_responses import HEADER_MAX_BYTES, HEADERS_MAX, RETRYABLE_STATUSES, retry_after_ms

NO_RESPONSE_CLASS = "http.NoAnswer"
# Idle connections are closed after this time, before gunicorn closes them at its default of two seconds. A request on a
# connection that the server is just closing would fail, and use up an attempt.
_KEEP_IDLE_S = 1.0
_CONNECT_S = 10.0


class HttpHandler:
    """A handler that posts the payload to `url`. It can be called only inside `connected`.

    `timeout_s` limits the attempts of jobs that have no run timeout. The secrets in `url` and `headers` are masked in
    errors, because the application's response may quote them.
    """

    def __init__(self, url: str, *, headers: Mapping[str, str], timeout_s: float) -> None:
        masking.register_url("--http", url)
        masking.register_headers("--http-header", headers)
        self._url = url
        self._headers = {"User-Agent": f"raftsched/{VERSION}", **headers}
        self._timeout_s = timeout_s

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Opens the HTTP connection pool for the duration of the block.

        Only the worker's concurrency limits its size.
        """
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=_KEEP_IDLE_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            headers=self._headers,
            timeout=aiohttp.ClientTimeout(connect=_CONNECT_S),
            max_line_size=HEADER_MAX_BYTES,
            max_field_size=HEADER_MAX_BYTES,
            max_headers=HEADERS_MAX,
        ) as self._session:
            yield

    async def __call__(self, context: Context, payload: bytes) -> bytes:
        """Returns the body of a 2xx response. Otherwise raises ReportedFailure, which describes the failed attempt.

        A body that is too large for a result fails the execution permanently. Cancellation closes the request's
        connection.
        """
        request = self._session.post(self._url, data=payload, headers=_headers_of(context), allow_redirects=False)
        try:
            async with asyncio.timeout(None if context.deadline else self._timeout_s), request as response:
                body, size = await _read_body(response)
        except aiohttp.ClientError as error:
            raise ReportedFailure(
                Report(truncate(f"no response: {_cause(error)}"), classes=(NO_RESPONSE_CLASS,))
            ) from None
        except TimeoutError as error:
            report = Report(f"no response within {self._timeout_s:g} s", classes=(NO_RESPONSE_CLASS,))
            raise ReportedFailure(report) from error
        if not HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES:
            raise ReportedFailure(_report_of(response, body[:MAX_SMALL_RESULT_BYTES]))
        if size > MAX_RESULT_BYTES:
            raise too_large("the response has", size, MAX_RESULT_BYTES)
        return JsonResult(body) if body and is_json(response.content_type) else body


def _cause(error: aiohttp.ClientError) -> str:
    """Returns the error's text without the URL, which may contain a secret."""
    text = error.message if isinstance(error, aiohttp.ClientResponseError) else str(error)
    return re.sub(r"https?://\S+", "the URL", text)


def _headers_of(context: Context) -> dict[str, str]:
    values = {
        "Namespace": context.namespace,
        "Queue": context.queue,
        "Handler": context.handler,
        "Tenant": context.tenant,
        "Job-Id": context.job_id,
        "Execution-Id": context.execution_id,
        "Attempt": context.attempt,
        "Max-Attempts": context.max_attempts,
        "Token": context.token,
        "Scheduled-For": _instant(context.scheduled_for),
        "Deadline": _instant(context.deadline) if context.deadline else "",
    }
    return {
        "Content-Type": context.content_type or "application/octet-stream",
        "Idempotency-Key": context.idempotency_key,
        **context.trace_headers,
        **{f"Raftsched-{name}": quote(str(value), safe="/:") for name, value in values.items() if value},
    }


def _instant(moment: datetime) -> str:
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


async def _read_body(response: aiohttp.ClientResponse) -> tuple[bytes, int]:
    """Returns the body, truncated a little above MAX_RESULT_BYTES, and its whole size.

    The rest is still read and discarded. A server may stream its response while it is still working, so the attempt
    must last until the response ends.
    """
    body, size = bytearray(), 0
    async for piece in response.content.iter_any():
        size += len(piece)
        if len(body) <= MAX_RESULT_BYTES:
            body += piece
    return bytes(body), size


def _report_of(response: aiohttp.ClientResponse, body: bytes) -> Report:
    status = response.status
    delay_ms = retry_after_ms(response.headers, datetime.now(UTC))
    detail = body.decode(errors="replace").strip()
    if status < HTTPStatus.BAD_REQUEST and "Location" in response.headers:
        detail = f"redirects are not followed; this one leads to {response.headers['Location'].partition('?')[0]}"
    heading = f"HTTP {status} {response.reason or ''}".rstrip()
    is_retryable = (
        status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in RETRYABLE_STATUSES or "Retry-After" in response.headers
    )
    return Report(
        truncate(f"{heading}: {detail}" if detail else heading),
        permanent=not is_retryable,
        classes=(f"http.Status{status}", f"http.Status{status // 100}xx"),
        retry_after_ms=delay_ms,
    )
