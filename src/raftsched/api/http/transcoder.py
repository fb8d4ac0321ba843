"""Serves every REST route: converts the HTTP request to a message, calls the gRPC service, and returns JSON."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar
from urllib.parse import quote

from aiohttp import web

from raftsched.api.core_gate import CoreGate
from raftsched.api.http import bodies
from raftsched.api.http.access import Access
from raftsched.api.http.calls import LocalCalls, grpc_path
from raftsched.api.http.connection import MAX_CONNECTIONS
from raftsched.api.http.jobs import JobCalls
from raftsched.api.http.mapping import json_text
from raftsched.api.http.mapping.reading import set_path
from raftsched.api.http.mapping.shapes import fields_along
from raftsched.api.http.mapping.writing import document_of
from raftsched.api.http.path_ids import id_in_path
from raftsched.api.http.problems import Problem
from raftsched.api.http.requests import attributed_to, locate, request_message, wanted_etags
from raftsched.api.http.route import Route
from raftsched.api.http.routes import (
    BACKUP,
    EVENTS,
    GET_JOB,
    GET_KEYS,
    OUTPUT,
    RECEIVE,
    WAIT,
    find_route,
    refuse_other_verb,
)
from raftsched.api.http.streams import EventStreams, send_backup
from raftsched.model.errors import TooManyRequests
from raftsched.v1 import job_pb2

T = TypeVar("T")

# Converting this many bytes takes a millisecond or two. Larger documents are converted in a thread, off the event loop.
THREAD_FROM_BYTES = 4096
# Each long poll occupies a connection. Together with event streams, they must leave some for other requests.
MAX_WAITS = MAX_CONNECTIONS // 4


class Transcoder:
    """The REST request handler of one server."""

    def __init__(self, calls: LocalCalls, gate: CoreGate, access: Access) -> None:
        self._gate = gate
        self._calls = calls
        self._access = access
        self._bodies = bodies.Bodies()
        self._in_flight: set[object] = set()
        self._waits = 0
        # Parsing requests and serializing responses have one thread each. So only one large document is parsed at a
        # time, and a large request does not delay large responses.
        self._reader = ThreadPoolExecutor(1, "http-reader")
        self._writer = ThreadPoolExecutor(1, "http-writer")
        self._events = EventStreams(calls, self._writer)

    def close(self) -> None:
        for thread in (self._reader, self._writer):
            thread.shutdown(wait=False, cancel_futures=True)

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Serves one request. Raises Problem, which the server turns into an HTTP error response."""
        route, variables = find_route(request.method, request.rel_url.raw_path)
        grant = (await self._access.preview(grpc_path(route.method), request)).binding
        max_bytes = bodies.max_bytes_of(grpc_path(route.method))
        async with self._bodies.receive(request, max_bytes) as body:
            try:
                return await self._serve(route, request, variables, body, grant.namespace if grant else "")
            except Problem as problem:
                if problem.field:
                    await _convert(self._reader, len(body), partial(locate, problem, route, request, body))
                if _suggests_other_route(problem, route, body):
                    refuse_other_verb(route, request.rel_url.raw_path)
                raise

    async def _serve(
        self, route: Route, request: web.Request, variables: dict[str, str], body: bytes, caller_namespace: str
    ) -> web.StreamResponse:
        """Calls the route's RPC. `caller_namespace` is the only namespace in which the caller has a role, or "" for
        all.
        """
        context = self._access.context_of(request)
        jobs = JobCalls(self._calls, context)
        word = variables.get(route.id_or_name)
        path_id = await id_in_path(self._gate, context, route, request, word, caller_namespace) if word else None
        build = partial(request_message, route, request, variables, path_id, body)
        message = await _convert(self._reader, len(body), build)
        if word and route.id_or_name == "job_id":
            await _resolve_job(jobs, word if path_id is None else path_id, route, request, message)
        if route is BACKUP:
            return await send_backup(self._calls, request, message, context)
        if route is EVENTS:
            return await self._events.send(request, message, context)
        with self._refusing_duplicates(request, body, caller_namespace), self._limiting_waits(route):
            response = await self._calls.call(route.method, message, context)
        recent = await jobs.recent_executions(response.job.id) if route is GET_JOB else None
        return await _convert(self._writer, response.ByteSize(), partial(_response, route, request, response, recent))

    @contextmanager
    def _limiting_waits(self, route: Route) -> Iterator[None]:
        is_wait = route is WAIT or route is OUTPUT or route is RECEIVE or route is GET_KEYS
        if is_wait and self._waits >= MAX_WAITS:
            raise TooManyRequests(f"This node already serves {MAX_WAITS} waits over HTTP; put many ids into one.")
        self._waits += is_wait
        try:
            yield
        finally:
            self._waits -= is_wait

    @contextmanager
    def _refusing_duplicates(self, request: web.Request, body: bytes, caller_namespace: str) -> Iterator[None]:
        """Refuses a request while an identical one, with the same Idempotency-Key, is still in flight on this node.

        A duplicate that goes to another node is not refused. The state machine recognizes it there as a retry.
        """
        key = request.headers.get("Idempotency-Key") if request.method != "GET" else None
        identity = (key.strip('"'), request.method, request.raw_path, body, caller_namespace) if key else object()
        if identity in self._in_flight:
            detail = "The first request with this Idempotency-Key is still in progress; repeat it in a moment."
            raise Problem("REQUEST_UNDER_WAY", detail, headers={"Retry-After": "1"})
        self._in_flight.add(identity)
        try:
            yield
        finally:
            self._in_flight.remove(identity)


def _suggests_other_route(problem: Problem, route: Route, body: bytes) -> bool:
    """Whether the path names no resource, a path variable is invalid, or a body was refused because of the verb."""
    return (
        problem.status == 404
        or (problem.source == "parameter" and any(problem.place == (name,) for name in route.variables))
        or (problem.reason == "MALFORMED_REQUEST" and bool(body) and not route.has_body)
    )


async def _resolve_job(jobs: JobCalls, job: int | str, route: Route, request: web.Request, message: Any) -> None:
    """Looks up the job in the path where that is needed, and checks If-Match. `job` is the job's id or name.

    The RPC still receives a name as a name, not as the resolved id. That matters for lists: a list by name also covers
    the earlier jobs that had the name and were replaced, whereas a list by id does not.
    """
    etags = wanted_etags(request)
    if route.name_field and not etags:
        return
    if isinstance(job, int):
        job_id = job
    else:
        read = message.read if route.takes("read") else job_pb2.ReadOptions(linearizable=True)
        job_id = await jobs.id_of(request.query.get("namespace", ""), job, read)
        if not route.name_field:
            with attributed_to("parameter"):
                set_path(message, fields_along(message.DESCRIPTOR, "filter.job_name"), job, ("job_name",))
    if etags:
        await jobs.require_etag(message, job_id, etags)


async def _convert(thread: ThreadPoolExecutor, size_bytes: int, work: Callable[[], T]) -> T:
    if size_bytes < THREAD_FROM_BYTES:
        return work()
    return await asyncio.wrap_future(thread.submit(work))


def _response(route: Route, request: web.Request, response: Any, recent: Sequence[Any] | None) -> web.Response:
    document = document_of(response)
    if recent is not None:
        document["recent_executions"] = [*map(document_of, recent)]
    headers = {}
    if route.creates:
        headers["Location"] = _external_path(request, route.creates.format_map(document))
    if etag := document.get("etag"):
        headers["ETag"] = f'"{etag}"'
    if (cursor := document.get("next_cursor")) and not route.has_body:
        headers["Link"] = f'<{_next_page_path(request, cursor)}>; rel="next"'
    body = json_text.serialize(document, split_depth=2 if response.ByteSize() >= THREAD_FROM_BYTES else 0)
    return web.Response(status=route.status, body=body + b"\n", content_type="application/json", headers=headers)


def _external_path(request: web.Request, path: str) -> str:
    """Returns the path as the client sees it, also behind a reverse proxy, for a `Location` or `Link` header.

    It prepends the prefixes in X-Forwarded-Prefix. Each proxy of a chain may have added one.
    """
    stated = "/".join(request.headers.getall("X-Forwarded-Prefix", ())).replace(",", "/")
    # The header is untrusted. A path that starts with "//" or "/\" would point to another host, so empty segments are
    # dropped and backslashes are escaped.
    segments = filter(None, map(str.strip, stated.split("/")))
    return "".join("/" + quote(one, safe="%:@!$&'()*+=", errors="replace") for one in segments) + path


def _next_page_path(request: web.Request, cursor: str) -> str:
    return _external_path(request, request.rel_url.update_query(cursor=cursor).raw_path_qs)
