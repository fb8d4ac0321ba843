"""A fake cluster for worker tests: real gRPC servers that speak the worker protocol over in-memory state.

Tests add executions, and inject faults through the flags of `ScriptedNode` and `ScriptedCluster`.
"""

import asyncio
import contextlib
import copy
import itertools
import math
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Self

import grpc
import grpc.aio
from grpc_status import rpc_status

from raftsched.api.calls.errors import status_of
from raftsched.model.errors import RaftschedError, WrongCluster
from raftsched.v1 import worker_pb2, worker_pb2_grpc
from tests.waiting import DEADLINE_S

END_OF_STREAM = vars(grpc.aio)["EOF"]
# A lease is taken back after this many consecutive heartbeats omit it. One is not enough, because a heartbeat may have
# been sent before the lease arrived.
UNLISTED_HEARTBEATS = 4
_POLL_S = 0.02


@dataclass
class Entry:
    """One execution, as the cluster sees it."""

    id: int
    kind: worker_pb2.JobKind
    payload: bytes
    scheduled_for_ms: int
    state: str = "PENDING"
    session: int = 0
    token: int = 0
    attempt: int = 1
    errors: list[str] = field(default_factory=list)
    started: bool = False
    # The number of consecutive heartbeats that omitted the execution's lease.
    unlisted: int = 0


LEASE_FEATURES: dict[str, Any] = dict.fromkeys(
    ("has_journals", "allows_large_results", "allows_large_steps", "keeps_long_output", "allows_start_claims"), True
)


class Connection:
    """A worker's stream at one node."""

    def __init__(self, node: "ScriptedNode") -> None:
        self.node = node
        self.session = 0
        self.queues: tuple[str, ...] = ()
        self.credit = 0
        self.sent = 0
        # The fragments of an Ack that have arrived so far.
        self.uploaded = b""
        self.uses_exchanges = False
        # The kinds of the previous batch, which the next one need not repeat. A test may truncate the list.
        self.kinds: list[worker_pb2.JobKind] = []
        self.outgoing: asyncio.Queue[worker_pb2.ServerMessage | None] = asyncio.Queue()

    @property
    def unused_credit(self) -> int:
        return max(0, self.credit - self.sent)

    def send(self, **message: Any) -> None:
        self.outgoing.put_nowait(worker_pb2.ServerMessage(**message))

    def end(self) -> None:
        self.outgoing.put_nowait(None)


class ScriptedNode(worker_pb2_grpc.WorkerServiceServicer):
    """One node. Tests may `start` and `stop` it repeatedly, and it keeps its port."""

    def __init__(self, cluster: "ScriptedCluster", number: int) -> None:
        self.cluster = cluster
        self.number = number
        self.port = 0
        self.connections: list[Connection] = []
        # The number of streams ever opened to this node.
        self.streams = 0
        # Every message that this node has received, as (kind, message). An exchange is listed as its parts.
        self.received: list[tuple[str, Any]] = []
        # The kinds of the parts of every exchange that this node has received.
        self.exchanges: list[list[str]] = []
        # If cleared, new streams do not use exchanges, as with a node that is too old.
        self.uses_exchanges = True
        # The interval that the node's next messages ask for.
        self.interval_ms = 0
        # The delay before the node confirms an Ack or a Fail.
        self.confirms_after_s = 0.0
        # If set, the node records incoming messages but does not act on them, as if it hung.
        self.deaf = False
        # If set, the node responds to every Ack and Fail with `retry`.
        self.without_quorum = False
        # If set, the node sends Drain right after every Welcome, as if it were shutting down.
        self.leaving = False
        # If set, the node grants no leases by itself.
        self.idle = False
        # The node ignores each Ack above this size, as if a link with a wrong MTU had dropped it.
        self.largest_ack_bytes = math.inf
        # If cleared, the node acknowledges no heartbeats.
        self.renewing = True
        # The delay before the node acknowledges a heartbeat.
        self.renews_after_s = 0.0
        self._server: grpc.aio.Server | None = None

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    async def start(self) -> None:
        self._server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
        worker_pb2_grpc.add_WorkerServiceServicer_to_server(self, self._server)
        self.cluster.add_services(self._server, self)
        self.port = self._server.add_insecure_port(f"127.0.0.1:{self.port}")
        await self._server.start()

    async def stop(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            await server.stop(0)
            # The streams end slightly later. Until then, executions could be leased to them and never arrive.
            await self.cluster.until(lambda: not self.connections)

    def messages(self, kind: str) -> list[Any]:
        return [message for name, message in self.received if name == kind]

    async def Connect(self, request_iterator: Any, context: Any) -> None:  # noqa: ARG002 - gRPC's signature
        connection = Connection(self)
        self.streams += 1
        writer = asyncio.create_task(self._write(connection, context))
        reader = asyncio.create_task(self._read(connection, context))
        try:
            await asyncio.wait((reader, writer), return_when=asyncio.FIRST_COMPLETED)
            if reader.done() and not reader.cancelled() and (error := reader.exception()) is not None:
                raise error
            if not writer.done():
                connection.end()
                await writer
        finally:
            for task in (reader, writer):
                task.cancel()
            # Clean up first, because stopping the node may cancel the wait below.
            if connection in self.connections:
                self.connections.remove(connection)
            self.cluster.changed()
            await asyncio.gather(reader, writer, return_exceptions=True)

    async def _write(self, connection: Connection, context: Any) -> None:
        while True:
            queued = [await connection.outgoing.get()]
            queued += [connection.outgoing.get_nowait() for _ in range(connection.outgoing.qsize())]
            parts = list(itertools.takewhile(lambda part: part is not None, queued))
            while parts and (not connection.uses_exchanges or parts[0].HasField("welcome")):
                await context.write(parts.pop(0))
            if parts:
                exchange = worker_pb2.NodeExchange(messages=parts, interval_ms=self.interval_ms)
                await context.write(worker_pb2.ServerMessage(exchange=exchange))
            if None in queued:
                return

    async def _read(self, connection: Connection, context: Any) -> None:
        while (message := await context.read()) is not END_OF_STREAM:
            if message.HasField("exchange"):
                assert connection.uses_exchanges
                self.exchanges.append([part.WhichOneof("message") for part in message.exchange.messages])
            await self._handle(connection, context, message.exchange.messages or [message])

    async def _handle(self, connection: Connection, context: Any, parts: Iterable[Any]) -> None:
        for message in parts:
            kind = message.WhichOneof("message")
            if kind == "fragment":
                connection.uploaded += message.fragment.data
                connection.send(fragment_receipt=worker_pb2.FragmentReceipt(next_bytes=256 * 1024))
                if not message.fragment.remaining_bytes:
                    whole, connection.uploaded = connection.uploaded, b""
                    await self._handle(connection, context, [worker_pb2.WorkerMessage.FromString(whole)])
                continue
            self.received.append((kind, getattr(message, kind)))
            if kind == "hello" and self.cluster.refuse_hello:
                await context.abort(grpc.StatusCode.INVALID_ARGUMENT, self.cluster.refuse_hello)
            if kind == "hello" and self.cluster.hello_error:
                await context.abort_with_status(rpc_status.to_status(status_of(self.cluster.hello_error)))
            if kind == "hello" and message.hello.cluster_id not in ("", self.cluster.cluster_id):
                await context.abort_with_status(rpc_status.to_status(status_of(WrongCluster())))
            if not self.deaf and message.ack.ByteSize() <= self.largest_ack_bytes:
                self.cluster.handle(connection, kind, getattr(message, kind))
            self.cluster.changed()


class ScriptedCluster:
    """The state that the nodes share. Use it as an async context manager, which starts and stops the nodes."""

    def __init__(
        self,
        nodes: int = 1,
        *,
        ttl_ms: int = 30_000,
        heartbeat_ms: int = 150,
        started_after_ms: int = 100,
        batch: int = 1_000,
    ) -> None:
        self.nodes = [ScriptedNode(self, number) for number in range(1, nodes + 1)]
        self.entries: dict[int, Entry] = {}
        self.sessions: set[int] = set()
        self.released: list[int] = []
        self.cancel_answers: list[worker_pb2.CancelAnswer] = []
        # The same list, under the name that scripts outside this repository use.
        self.answers = self.cancel_answers
        # If not empty, every Hello is rejected with this message.
        self.refuse_hello = ""
        # If set, every Hello is rejected with this error, as by a real node.
        self.hello_error: RaftschedError | None = None
        # A Hello that names a different cluster id is rejected.
        self.cluster_id = ""
        self.renewing = True
        # If set, leases announce no features, as those of a cluster that is too old.
        self.is_too_old = False
        # The tokens in the latest heartbeat; None before the first.
        self.held_tokens: list[int] | None = None
        self._ttl_ms = ttl_ms
        self._heartbeat_ms = heartbeat_ms
        self._started_after_ms = started_after_ms
        self._batch = batch
        self._ready: dict[int, Entry] = {}
        self._execution_ids = itertools.count(1)
        self._session_ids = itertools.count(1)
        self._tokens = itertools.count(100)
        self._change = asyncio.Event()

    async def __aenter__(self) -> Self:
        for node in self.nodes:
            await node.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        for node in self.nodes:
            await node.stop()

    def add_services(self, server: grpc.aio.Server, node: ScriptedNode) -> None:
        """A subclass may add further services to a node that is starting."""

    @property
    def addresses(self) -> list[str]:
        return [node.address for node in self.nodes]

    @property
    def connections(self) -> list[Connection]:
        return [connection for node in self.nodes for connection in node.connections]

    def add(self, handler: str, count: int = 1, *, payload: bytes = b"", **kind: Any) -> list[Entry]:
        """Adds ready executions, and leases them to any stream with credit."""
        kind.setdefault("max_attempts", 3)
        kind.setdefault("queue", "default")
        kind.setdefault("namespace", "default")
        job_kind = worker_pb2.JobKind(handler=handler, **kind)
        added = []
        for execution_id in itertools.islice(self._execution_ids, count):
            entry = Entry(execution_id, job_kind, payload, scheduled_for_ms=1_700_000_000_000 + execution_id)
            self.entries[execution_id] = self._ready[execution_id] = entry
            added.append(entry)
        self.lease()
        return added

    def lease(self) -> None:
        """Leases ready executions to the streams that have credit."""
        for connection in self.connections:
            if connection.node.idle:
                continue
            # A test may have ended an execution that the worker had already released.
            pending = (entry for entry in self._ready.values() if entry.state == "PENDING")
            wanted = (entry for entry in pending if entry.kind.queue in connection.queues)
            if chosen := list(itertools.islice(wanted, min(connection.unused_credit, self._batch))):
                self.lease_to(connection, chosen)

    def lease_to(self, connection: Connection, entries: list[Entry], token: int | None = None) -> int:
        """Leases these executions in one batch; returns the token."""
        token = next(self._tokens) if token is None else token
        kinds = connection.kinds if connection.uses_exchanges else []
        batch = worker_pb2.LeaseBatch(
            token=token, known_kinds=len(kinds), **({} if self.is_too_old else LEASE_FEATURES)
        )
        if connection.uses_exchanges and any(entry.kind.tenant for entry in entries):
            batch.tenants.extend(entry.kind.tenant for entry in entries)
        indexes = []
        for entry in entries:
            entry.state, entry.token, entry.session = "LEASED", token, connection.session
            entry.unlisted = 0
            self._ready.pop(entry.id, None)
            kind = entry.kind
            if batch.tenants:
                kind = copy.deepcopy(kind)
                kind.tenant = ""
            if kind not in kinds:
                kinds.append(kind)
            indexes.append(kinds.index(kind))
            batch.execution_ids.append(entry.id)
            batch.job_ids.append(entry.id + 1_000_000)
            batch.scheduled_for_ms.append(entry.scheduled_for_ms)
        batch.kinds.extend(kinds[batch.known_kinds :])
        if any(indexes):
            batch.kind_indexes.extend(indexes)
        if any(entry.attempt > 1 for entry in entries):
            batch.attempts.extend(entry.attempt for entry in entries)
        if any(entry.payload for entry in entries):
            batch.payloads.extend(entry.payload for entry in entries)
        connection.sent += len(entries)
        connection.send(lease_batch=batch)
        return token

    def handle(self, connection: Connection, kind: str, message: Any) -> None:
        if kind == "hello":
            self._hello(connection, message)
        elif kind == "credit":
            connection.credit = (min if message.withdraw else max)(connection.credit, message.total)
            self.lease()
        elif kind == "heartbeat":
            self.held_tokens = list(message.held_tokens)
            if self.renewing and connection.node.renewing:
                self._requeue_unlisted(connection.session, self.held_tokens)
                renewed = worker_pb2.ServerMessage(renewed=worker_pb2.Renewed(sequence=message.sequence))
                loop = asyncio.get_running_loop()
                loop.call_later(connection.node.renews_after_s, connection.outgoing.put_nowait, renewed)
        elif kind == "ack":
            pairs = [(lease.token, execution) for lease in message.leases for execution in lease.execution_ids]
            self._confirm(connection, message.sequence, [(token, execution, "SUCCEEDED") for token, execution in pairs])
        elif kind == "fail":
            for failure in message.failures:
                self.entries[failure.execution_id].errors.append(failure.error)
            items = [
                (failure.token, failure.execution_id, "DEAD_LETTER" if failure.permanent else "FAILED")
                for failure in message.failures
            ]
            self._confirm(connection, message.sequence, items)
        elif kind == "started":
            for lease in message.leases:
                for execution in lease.execution_ids:
                    self.entries[execution].started = True
        elif kind == "release":
            for lease in message.leases:
                self._requeue(entry for entry in self._entries_of(lease.execution_ids) if entry.token == lease.token)
                self.released.extend(lease.execution_ids)
        elif kind == "cancel_answer":
            self.cancel_answers.append(message)
        elif kind == "goodbye":
            self.sessions.discard(connection.session)
            self._forget(connection)
            self._requeue(entry for entry in self.entries.values() if entry.session == connection.session)
            connection.end()

    def expire(self) -> None:
        """Expires all sessions, and notifies their workers."""
        self.sessions.clear()
        for connection in self.connections:
            connection.send(session_lost=worker_pb2.SessionLost(reason="expired"))
            connection.end()
            self._forget(connection)
        self._requeue(self.entries.values())

    def states(self, entries: Iterable[Entry]) -> set[str]:
        return {entry.state for entry in entries}

    def all_messages(self, kind: str) -> list[Any]:
        return [message for node in self.nodes for message in node.messages(kind)]

    def changed(self) -> None:
        self._change.set()

    async def until(self, condition: Callable[[], object]) -> None:
        """Waits until the condition holds, checking it after each incoming message and every 20 ms."""
        async with asyncio.timeout(DEADLINE_S):
            while not condition():
                self._change.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_POLL_S):
                        await self._change.wait()

    def _hello(self, connection: Connection, hello: worker_pb2.Hello) -> None:
        if hello.session and hello.session not in self.sessions:
            connection.send(session_lost=worker_pb2.SessionLost(reason="unknown"))
            connection.end()
            return
        connection.session = hello.session or next(self._session_ids)
        connection.queues = tuple(hello.queues)
        connection.uses_exchanges = hello.uses_exchanges and connection.node.uses_exchanges
        self.sessions.add(connection.session)
        connection.node.connections.append(connection)
        welcome = worker_pb2.Welcome(
            session=connection.session,
            node=connection.node.number,
            session_ttl_ms=self._ttl_ms,
            heartbeat_interval_ms=self._heartbeat_ms,
            started_after_ms=self._started_after_ms,
            cluster_id=self.cluster_id,
            uses_exchanges=connection.uses_exchanges,
            uses_fragments=hello.uses_fragments,
        )
        connection.send(welcome=welcome)
        if connection.node.leaving:
            connection.send(drain=worker_pb2.Drain())

    def _confirm(self, connection: Connection, sequence: int, items: list[tuple[int, int, str]]) -> None:
        if connection.node.without_quorum:
            connection.send(confirm=worker_pb2.Confirm(sequence=sequence, retry=True))
            return
        stale = []
        for token, execution, state in items:
            entry = self.entries[execution]
            if entry.token != token or entry.state not in ("LEASED", state):
                stale.append(execution)
            else:
                entry.state = state
        confirm = worker_pb2.Confirm(sequence=sequence, stale_execution_ids=stale)
        if delay_s := connection.node.confirms_after_s:
            asyncio.get_running_loop().call_later(delay_s, lambda: connection.send(confirm=confirm))
        else:
            connection.send(confirm=confirm)

    def _forget(self, connection: Connection) -> None:
        connection.node.connections.remove(connection)

    def _requeue_unlisted(self, session: int, tokens: list[int]) -> None:
        held = set(tokens)
        leased = [entry for entry in self.entries.values() if entry.session == session]
        for entry in leased:
            entry.unlisted = 0 if entry.token in held else entry.unlisted + 1
        self._requeue(entry for entry in leased if entry.unlisted >= UNLISTED_HEARTBEATS)

    def _entries_of(self, executions: Iterable[int]) -> list[Entry]:
        return [self.entries[execution] for execution in executions]

    def _requeue(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if entry.state == "LEASED":
                entry.state, entry.session, entry.token = "PENDING", 0, 0
                self._ready[entry.id] = entry
        self.lease()


@contextlib.asynccontextmanager
async def serving(worker: Any) -> AsyncIterator[asyncio.Task[None]]:
    """Serves the worker in a background task, then stops it and waits for it to finish."""
    task = asyncio.create_task(worker.serve())
    try:
        yield task
    finally:
        worker.stop()
        async with asyncio.timeout(DEADLINE_S):
            await task
