"""WorkerService: the gRPC transport of a worker's bidirectional stream.

This module only admits the stream, authorizes its first message, and moves messages in both directions. The protocol
itself (sessions, leases and acknowledgements) is in `dispatch/worker_stream.py`.
"""

import asyncio
from typing import Any

from raftsched.api.access.guard import call_of
from raftsched.api.calls.grpc_types import END_OF_STREAM, RpcContext
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import StreamCore, WorkerSettings, WorkerStream
from raftsched.inputs.validate import check_hello
from raftsched.model.errors import HelloTimeout, TooManyRequests
from raftsched.node.config import NodeConfig
from raftsched.node.open_files import WANTED_OPEN_FILES
from raftsched.v1 import worker_pb2_grpc

# How long a new stream may take to send Hello, its first message, and how long a closing stream may take to receive the
# confirmations of its last results.
HELLO_TIMEOUT_S = 10.0
LAST_RESPONSES_TIMEOUT_S = 10.0
# Workers may use only part of the server's MAX_RPCS and of the process's file descriptors. Clients, peers and the store
# need the rest.
MAX_WORKERS = 16_000
WORKERS_FRACTION_OF_FILES = 0.75


def worker_settings(config: NodeConfig) -> WorkerSettings:
    """Extracts the settings that worker streams need from the node's configuration."""
    return WorkerSettings(
        node_id=config.node_id,
        cluster_id=config.cluster_id,
        session_ttl_ms=config.session_ttl_ms,
        heartbeat_interval_ms=config.heartbeat_interval_ms,
        grant_timeout_ms=config.grant_timeout_ms,
        started_after_ms=config.started_after_ms,
    )


class WorkerService(worker_pb2_grpc.WorkerServiceServicer):
    """The gRPC servicer for workers. Each stream registers with `hub`, which routes the node's notifications to it."""

    def __init__(
        self, core: StreamCore, hub: WorkerHub, settings: WorkerSettings, open_files: int = WANTED_OPEN_FILES
    ) -> None:
        self._max_streams = min(MAX_WORKERS, int(open_files * WORKERS_FRACTION_OF_FILES))
        self._streams = 0
        self._core = core
        self._hub = hub
        self._settings = settings
        self._draining = False

    def drain(self) -> None:
        """Notifies all connected workers, and any that connect later, that this node is shutting down."""
        self._draining = True
        self._hub.drain()

    async def Connect(self, request_iterator: Any, context: RpcContext) -> None:  # type: ignore[override]  # noqa: ARG002
        # Send the headers now. Otherwise gRPC sends them with the first message. If a worker that does not read blocked
        # that message, gRPC could not end the stream with an error, and the worker would never learn that it has ended.
        await context.send_initial_metadata(())
        self._admit()
        stream = WorkerStream(self._core, self._hub, self._settings, draining=self._draining)
        reader = asyncio.create_task(self._read(stream, context))
        writer = asyncio.create_task(self._write(stream, context))
        try:
            done, _ = await asyncio.wait((reader, writer), return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            if reader in done:
                # The worker has half-closed the stream. Still send the responses to the messages that it has sent.
                async with asyncio.timeout(LAST_RESPONSES_TIMEOUT_S):
                    await stream.wait_until_idle()
                    stream.end()
                    await writer
            if stream.refusal is not None:
                raise stream.refusal
        finally:
            self._streams -= 1
            stream.closed()
            for task in (reader, writer):
                task.cancel()
            await asyncio.gather(reader, writer, return_exceptions=True)

    def _admit(self) -> None:
        if self._streams >= self._max_streams:
            is_short_of_files = self._max_streams < MAX_WORKERS
            advice = "raise its hard limit on open files" if is_short_of_files else "run fewer and larger workers"
            raise TooManyRequests(
                f"This node takes at most {self._max_streams:,} workers; {advice}.", limit=str(self._max_streams)
            )
        self._streams += 1

    async def _read(self, stream: WorkerStream, context: RpcContext) -> None:
        try:
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                first = await context.read()
        except TimeoutError:
            # Do not report a late hello as ProtocolViolation, which would make the worker exit instead of retrying.
            raise HelloTimeout from None
        if first is END_OF_STREAM:
            return
        if first.WhichOneof("message") == "hello":
            check_hello(first.hello)
        if (call := call_of(context)) is not None:
            await call.guard.authorize(call, first)
        grant = call.identity.grant if call else None
        # A worker whose token covers one namespace may *adopt* (resume and restrict) an unrestricted session only if
        # that session may have been opened without a token. Such a session predates the switch to ENFORCE, and outlives
        # it by at most its TTL. Any other unrestricted session belongs to a grant for all namespaces.
        adopts_until_ms = call.guard.open_until_ms(self._settings.session_ttl_ms) if call else 0
        if not await stream.hello(first, grant, adopts_until_ms=adopts_until_ms):
            # The session has ended. Block until cancelled: the writer closes the stream after it has notified the
            # worker.
            await asyncio.Event().wait()
        # Each lookup in the context passes through two proxies.
        read = context.read
        while (message := await read()) is not END_OF_STREAM:
            await stream.handle(message)

    async def _write(self, stream: WorkerStream, context: RpcContext) -> None:
        write = context.write
        while (message := await stream.next_message()) is not None:
            await write(message)
            stream.written()
