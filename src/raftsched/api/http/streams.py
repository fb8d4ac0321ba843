"""Serves the streaming RPCs over HTTP: Backup as a download, and WatchEvents as server-sent events.

WatchEvents reports, in order and in batches, what happens to jobs and executions. A `Problem` is the exception that
becomes an HTTP error response.
"""

import asyncio
from collections.abc import Mapping
from concurrent.futures import Executor
from typing import Any

from aiohttp import web

from raftsched.api.http.calls import CallContext, LocalCalls
from raftsched.api.http.connection import MAX_CONNECTIONS, connection_of
from raftsched.api.http.mapping import json_text
from raftsched.api.http.mapping.writing import document_of
from raftsched.api.http.problems import Problem
from raftsched.api.http.routes import BACKUP, EVENTS
from raftsched.model.errors import TooManyRequests
from raftsched.store.files.backup_file import stated_bytes
from raftsched.v1 import cluster_pb2, event_pb2

# Event streams stay open indefinitely, so they may use only half of the HTTP port's connections. The rest remain for
# other calls.
MAX_EVENT_STREAMS = MAX_CONNECTIONS // 2
_SHARED_BATCHES = 16


class _Stream:
    """A streaming response whose headers are sent with its first data."""

    def __init__(self, request: web.Request, headers: Mapping[str, str]) -> None:
        self._request = request
        self.response = web.StreamResponse(headers=headers)

    async def send(self, data: bytes) -> None:
        try:
            await self.response.prepare(self._request)
            await self.response.write(data)
        except ConnectionError:
            # The services expect to be cancelled when their client disconnects.
            self._request.task.cancel()
        # A write to a fast reader never suspends, so without this yield the stream would monopolize the event loop.
        await asyncio.sleep(0)


async def send_backup(
    calls: LocalCalls, request: web.Request, message: Any, context: CallContext
) -> web.StreamResponse:
    """Streams a backup. Raises Problem before the first byte; a later failure aborts the connection, so that the
    download fails.
    """
    disposition = 'attachment; filename="raftsched.backup"'
    stream = _Stream(request, {"Content-Type": "application/octet-stream", "Content-Disposition": disposition})

    async def send_piece(piece: cluster_pb2.BackupResponse) -> None:
        if not stream.response.prepared:
            # nginx talks HTTP/1.0 to its backends by default, which has no chunked encoding. Only Content-Length then
            # lets it distinguish a truncated backup from a complete one.
            stream.response.content_length = stated_bytes(piece.data)
        await stream.send(piece.data)

    context.receiver = send_piece
    try:
        await calls.call(BACKUP.method, message, context)
    except Problem:
        if not stream.response.prepared:
            raise
        connection_of(request).abort()
    return stream.response


class EventStreams:
    """The event streams of one server.

    Streams with equal filters receive the same batch object, which is converted to JSON only once.
    """

    def __init__(self, calls: LocalCalls, thread: Executor) -> None:
        self._calls = calls
        self._thread = thread
        self._open = 0
        # Recent conversions, by the id() of their batch. The batch is stored too, so that its id() cannot be reused.
        self._converted: dict[int, tuple[event_pb2.WatchEventsResponse, asyncio.Future[bytes]]] = {}

    async def send(self, request: web.Request, message: Any, context: CallContext) -> web.StreamResponse:
        """Streams events. Raises Problem or TooManyRequests before the first batch; a later failure is sent as a final
        event.
        """
        if self._open >= MAX_EVENT_STREAMS:
            raise TooManyRequests(f"This node already serves {MAX_EVENT_STREAMS} event streams; use another.")
        # X-Accel-Buffering stops nginx from buffering the events.
        stream = _Stream(request, {"Content-Type": "text/event-stream", "X-Accel-Buffering": "no"})

        async def send_batch(batch: event_pb2.WatchEventsResponse) -> None:
            await stream.send(await self._shared_event(batch) if batch.events else server_sent_event(batch))

        context.receiver = send_batch
        self._open += 1
        try:
            await self._calls.call(EVENTS.method, message, context)
        except Problem as problem:
            if not stream.response.prepared:
                raise
            await stream.send(b"event: problem\ndata: %b\n\n" % json_text.serialize(problem.document()))
        finally:
            self._open -= 1
        return stream.response

    async def _shared_event(self, batch: event_pb2.WatchEventsResponse) -> bytes:
        if id(batch) not in self._converted:
            if len(self._converted) >= _SHARED_BATCHES:
                del self._converted[next(iter(self._converted))]
            self._converted[id(batch)] = batch, asyncio.wrap_future(self._thread.submit(server_sent_event, batch))
        return await asyncio.shield(self._converted[id(batch)][1])


def server_sent_event(batch: event_pb2.WatchEventsResponse) -> bytes:
    return b"id: %d\ndata: %b\n\n" % (batch.index, json_text.serialize(document_of(batch), split_depth=2))
