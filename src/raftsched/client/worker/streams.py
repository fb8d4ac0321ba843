"""A worker's bidirectional gRPC stream to one node, with its handshake and automatic reconnection.

`Link` runs one `NodeStream` per address. The worker opens each connection with Hello, and the node accepts it with
Welcome. All streams of a worker share one *session*, its registration with the cluster, which heartbeats renew.
docs/worker-protocol.md describes the messages.
"""

import asyncio
import contextlib
import copy
import logging
import re
import time
from collections import deque
from typing import TYPE_CHECKING, Protocol

import grpc
import grpc.aio

from raftsched.client.errors import (
    InvalidField,
    NodeTooOld,
    PermissionDenied,
    RaftschedError,
    Unauthenticated,
    from_rpc,
)
from raftsched.client.transport import chance, failover
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.channels import open_channel
from raftsched.client.transport.network import translate_proxy_error, unreachable_error, was_never_sent
from raftsched.client.transport.stubs import Metadata
from raftsched.client.transport.token import TokenSource
from raftsched.client.worker.credit import StreamCredit
from raftsched.client.worker.exchanges import Pace, take_exchange
from raftsched.client.worker.fragments import MAX_WHOLE_BYTES, MAX_WHOLE_REPEAT_BYTES, Fragments
from raftsched.client.worker.session import Session
from raftsched.v1 import worker_pb2

if TYPE_CHECKING:
    _Call = grpc.aio.StreamStreamCall[bytes, worker_pb2.ServerMessage]

logger = logging.getLogger(__name__)

CONNECT_METHOD = "/raftsched.v1.WorkerService/Connect"
_WELCOME_TIMEOUT_S = 5.0
# After the worker half-closes a stream, the node has 10 s to send its last responses. The stream is aborted after this
# timeout.
_HALF_CLOSE_TIMEOUT_S = 12.0
_FIRST_BACKOFF_S = 0.1
_MAX_BACKOFF_S = 2.0
# The reconnect backoff is reset by a stream that lasted this long. A Welcome alone is not enough, because a node that
# is shutting down sends Welcome and then Drain immediately.
_STABLE_AFTER_S = 2.0
# The error reason with which a node of another cluster rejects the Hello.
_WRONG_CLUSTER = "WRONG_CLUSTER"
# A heartbeat overtakes these kinds of message in the send queue. It must not overtake a Release, which returns
# unstarted executions. A Release gets no response, so `Session` takes the acknowledgement of a later heartbeat to mean
# that it arrived.
_OVERTAKEN = frozenset({"ack", "fail", "claim_starts", "goodbye", "output_chunk"})


class StreamOwner(Protocol):
    """The callbacks and state that a stream needs from its worker. `Link` implements it."""

    session: Session | None
    # A stream holds this lock while it opens a session, so that the worker opens only one.
    opening: asyncio.Lock

    def hello(self) -> worker_pb2.Hello:
        """Returns a stream's first message, which opens a session or joins the current one."""

    def welcomed(self, stream: "NodeStream", welcome: worker_pb2.Welcome, hello_s: float) -> None:
        """Called when the node accepts the Hello that was sent at `hello_s`, by the monotonic clock."""

    def received(self, stream: "NodeStream", message: worker_pb2.ServerMessage) -> None:
        """Called for each part of an exchange, and for a SessionLost in place of the Welcome."""

    def received_all(self, stream: "NodeStream") -> None:
        """Called after the last part of an exchange."""

    def fill_exchange(self, stream: "NodeStream") -> None:
        """Called before the stream writes. Whatever the owner sends now travels with the queued messages."""

    def ended(self, stream: "NodeStream") -> None:
        """Called when a stream ends that had been accepted with a Welcome."""

    def refused(self, stream: "NodeStream", error: RaftschedError) -> None:
        """Called when the node rejects the worker with an error that a retry cannot fix."""

    def found_other_cluster(self, stream: "NodeStream") -> None:
        """Called when the node belongs to a different cluster than the one that this worker has joined."""


class SessionOver(Exception):
    """The node does not know the session, or did not complete the handshake."""


class NodeStream:
    """The stream to one address. It reconnects for as long as `run` runs, and only the event loop uses it.

    Each connection passes through these states:

    1. Connecting: `_welcomed` is False until the node's Welcome arrives.
    2. `usable`: the worker sends messages on it, and may receive leases.
    3. `is_half_closed`: after `half_close`, the queued messages are written and the node sends its last responses.
    4. Ended, from any state: `_close` resets the connection's state, and `run` reconnects after a backoff.

    Invariant: the credit, pace, settings, fragments and send queue belong to one connection, and the next one starts
    without them. The owner resends whatever must not be lost.
    """

    def __init__(
        self, address: str, owner: StreamOwner, credentials: grpc.ChannelCredentials | None, token: str | None = None
    ) -> None:
        self.address = address
        # The node id from the latest Welcome; 0 if this stream has never been accepted.
        self.node = 0
        # The session that this connection has joined, or is trying to join.
        self.session: Session | None = None
        # How many executions the worker has allowed the node to send on this connection, and how many have arrived.
        self.credit = StreamCredit()
        self.fragments = Fragments()
        self.pace = Pace()
        # The settings of the latest LeaseBatch, including its `known_kinds`.
        self.settings: list[worker_pb2.JobKind] = []
        # Whether the node has hung or lacked a quorum, and has not renewed the session since. The owner sets it. It
        # outlasts the connection, because a node without a quorum may still accept a Hello.
        self.is_suspect = False
        # When the oldest heartbeat without a response was sent on this stream; None if there is none. The owner sets
        # it, and aborts the stream if it gets too old while other streams respond.
        self.heartbeat_pending_since_s: float | None = None
        # Whether `forget_pending_heartbeat` has taken effect since the node last responded.
        self._forgot_heartbeat = False
        self._owner = owner
        self._credentials = credentials
        self._token = TokenSource(token)
        # The gRPC call; None until the connection is established.
        self._call: _Call | None = None
        # The messages waiting to be written, as (kind, serialized message). `_wake` wakes the task that writes them.
        self._queue: deque[tuple[str, bytes]] = deque()
        self._wake = asyncio.Event()
        self._welcomed = False
        # Set by `half_close`, and cleared by the next Welcome. The timer aborts a half-closed stream that does not end.
        self._half_closed = False
        self._half_close_timer: asyncio.TimerHandle | None = None
        # Set when a connection ends, and cleared by the next Welcome.
        self._ended = asyncio.Event()
        # Whether the latest connection attempt got a Welcome, and when. Unlike `_welcomed`, this outlasts the
        # connection.
        self._was_welcomed = False
        self._welcomed_s = 0.0
        # The cause of the current outage that was last logged as a warning; empty if there is none.
        self._logged_cause = ""
        # The longest wait before the next reconnect. It doubles with each reconnect, up to `_MAX_BACKOFF_S`.
        self._backoff_s = _FIRST_BACKOFF_S

    def __repr__(self) -> str:
        return f"<NodeStream {self.address}>"

    @property
    def usable(self) -> bool:
        """Whether messages can be sent and leases received."""
        return self._welcomed and not self._half_closed

    @property
    def is_half_closed(self) -> bool:
        """Whether the stream is only waiting for the node's last responses."""
        return self._welcomed and self._half_closed

    def send(self, message: worker_pb2.WorkerMessage, *, is_repeat: bool = False) -> None:
        """Queues a serialized copy of the message, so the caller may change the message afterwards."""
        kind = message.WhichOneof("message") or ""
        whole_bytes = MAX_WHOLE_REPEAT_BYTES if is_repeat else MAX_WHOLE_BYTES
        if len(data := message.SerializeToString()) > whole_bytes and kind == "ack":
            self.fragments.unsent.append(memoryview(data))
            self._send_fragment()
            return
        self._queue.append((kind, data))
        if kind == "heartbeat":
            self._queue = deque(sorted(self._queue, key=lambda entry: entry[0] in _OVERTAKEN))
        self._wake.set()

    def _send_fragment(self) -> None:
        if (fragment := self.fragments.take()) is not None:
            self.send(fragment)

    def start_exchange(self) -> None:
        """Makes the stream call `StreamOwner.fill_exchange` and write, as soon as it can. `send` does that too."""
        self._wake.set()

    def note_response(self) -> None:
        """Records that the node has responded, so that no heartbeat counts as outstanding on this stream."""
        self.heartbeat_pending_since_s = None
        self._forgot_heartbeat = False

    def confirmed(self) -> None:
        """Resets the reconnect backoff, because the node has confirmed results on this connection.

        A proxy may cut every stream before `_STABLE_AFTER_S`. The backoff would then keep growing although the streams
        work.
        """
        if not self._half_closed:
            self._backoff_s = _FIRST_BACKOFF_S

    def forget_pending_heartbeat(self) -> None:
        """Forgets the outstanding heartbeat, so that the owner does not abort the stream because of it.

        The owner calls this after an outage of the whole cluster, during which no node could acknowledge heartbeats. It
        takes effect only once until the node responds, so that the next heartbeat still exposes a hung node.
        """
        if self.heartbeat_pending_since_s is not None and not self._forgot_heartbeat:
            self.heartbeat_pending_since_s = None
            self._forgot_heartbeat = True

    def warn_clients(self, for_s: float) -> None:
        """Has this process's calls avoid the node for a while, if this stream has found it unusable (rule W61)."""
        if self.is_suspect or not self.usable:
            failover.avoid(self.address, for_s)

    def half_close(self) -> None:
        """Writes the queued messages, then closes the sending side.

        The node ends the stream after its last response.
        """
        if self.usable:
            self._half_close_timer = asyncio.get_running_loop().call_later(_HALF_CLOSE_TIMEOUT_S, self.abort)
        self._half_closed = True
        self._wake.set()

    def abort(self) -> None:
        """Cancels the current connection immediately. `run` then reconnects."""
        if self._call is not None:
            self._call.cancel()

    async def wait_ended(self) -> None:
        """Waits until the current connection has ended."""
        await self._ended.wait()

    async def run(self) -> None:
        """Keeps the stream connected until cancelled."""
        while True:
            # Use a new channel each time. A firewall may have dropped the previous connection, or it may lead to a hung
            # node.
            async with open_channel(self.address, self._credentials) as channel:
                await self._serve_and_log(channel)
            await asyncio.sleep(self._backoff_s * chance.uniform(0.5, 1.0))
            self._backoff_s = min(self._backoff_s * 2, _MAX_BACKOFF_S)

    async def _serve_and_log(self, channel: grpc.aio.Channel) -> None:
        fields: dict[str, object] = {"node_address": self.address}
        token = self._token.metadata()
        try:
            await self._serve(channel, token)
            logger.info("the node at %s ended the stream", self.address, extra=fields)
        except SessionOver as over:
            logger.warning("%s says that the session is over: %s", self.address, over, extra=fields)
        except NodeTooOld as too_old:
            self._owner.refused(self, too_old)
        except TimeoutError:
            self._log_outage("%s accepted the connection, but the handshake timed out", self.address, extra=fields)
        except grpc.aio.AioRpcError as failure:
            error = translate_proxy_error(from_rpc(failure))
            if self._token.has_replacement(token, error):
                logger.info("reconnecting to %s with the new token", self.address, extra=fields)
                return
            if was_never_sent(error):
                error = unreachable_error([self.address], error, self._credentials)
            why = f"no valid token or certificate: {error}" if isinstance(error, Unauthenticated) else error
            self._log_outage("stream to %s: %s", self.address, why, extra={**fields, "reason": error.reason})
            # A rejected token is fatal only if this stream was never accepted and the worker has no session, as at
            # startup. Otherwise the stream keeps retrying, because the token file may be replaced.
            is_new = not self.node and self._owner.session is None
            is_denied = is_new and isinstance(error, Unauthenticated | PermissionDenied)
            if is_denied or (isinstance(error, InvalidField) and not self._was_welcomed):
                self._owner.refused(self, error)
            elif error.reason == _WRONG_CLUSTER:
                self._owner.found_other_cluster(self)
        except asyncio.CancelledError:
            # `abort` and a cancellation of this task both raise CancelledError. Only the latter must propagate.
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            logger.info("aborted the stream to %s", self.address, extra=fields)

    def _log_outage(self, message: str, *arguments: object, extra: dict[str, object]) -> None:
        """Logs a failure as a warning if its cause differs from the last one, and otherwise at DEBUG level."""
        # Numbers, such as times and ports, may differ between failures that have the same cause.
        cause = re.sub(r"\d+", "", message % arguments)
        logger.log(logging.DEBUG if cause == self._logged_cause else logging.WARNING, message, *arguments, extra=extra)
        self._logged_cause = cause

    async def _serve(self, channel: grpc.aio.Channel, token: Metadata) -> None:
        self._was_welcomed = False
        connect = channel.stream_stream(
            CONNECT_METHOD, request_serializer=None, response_deserializer=worker_pb2.ServerMessage.FromString
        )
        call: _Call = connect(None, metadata=(*caller_metadata(None), *token))
        writer: asyncio.Task[None] | None = None
        try:
            # Connect before taking the `opening` lock, so that an unreachable node does not block the other streams.
            await call.wait_for_connection()
            # `abort` cancels the gRPC call in `_call`. Setting `_call` before the connection is established would not
            # help, because cancelling a call does not interrupt `wait_for_connection`.
            self._call = call
            await self._handshake(call)
            writer = asyncio.create_task(self._write(call))
            while isinstance(message := await call.read(), worker_pb2.ServerMessage):
                self.pace.interval_s = message.exchange.interval_ms / 1000
                for part in message.exchange.messages:
                    self._receive(part)
                self._owner.received_all(self)
        finally:
            call.cancel()
            if writer is not None:
                writer.cancel()
                await asyncio.wait((writer,))
            self._close()

    def _receive(self, message: worker_pb2.ServerMessage) -> None:
        kind = message.WhichOneof("message")
        if kind == "fragment":
            self.send(worker_pb2.WorkerMessage(fragment_receipt=worker_pb2.FragmentReceipt()))
            if (whole := self.fragments.add(message.fragment)) is not None:
                self._receive(whole)
            return
        if kind == "fragment_receipt":
            self.fragments.next_bytes = message.fragment_receipt.next_bytes
            self._send_fragment()
        elif kind == "lease_batch":
            batch = message.lease_batch
            # A JobKind that is not copied would keep its whole message in memory, with all payloads.
            self.settings[batch.known_kinds :] = map(copy.deepcopy, batch.kinds)
            if batch.wants_receipt:
                self.send(worker_pb2.WorkerMessage(receipt=worker_pb2.Receipt(token=batch.token)))
        self._owner.received(self, message)

    async def _handshake(self, call: "_Call") -> None:
        if self._owner.session is not None:
            await self._hello(call)
            return
        async with self._owner.opening:
            # If another stream has opened the session in the meantime, this Hello joins that session.
            await self._hello(call)

    async def _hello(self, call: "_Call") -> None:
        hello_s = time.monotonic()
        self.session = self._owner.session
        async with asyncio.timeout(_WELCOME_TIMEOUT_S):
            # Writing the Hello fails if the gRPC call broke while this stream waited for the `opening` lock. That error
            # is ignored, because reading the response then raises the real one.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(worker_pb2.WorkerMessage(hello=self._owner.hello()).SerializeToString())
            response = await call.read()
        if not isinstance(response, worker_pb2.ServerMessage):
            raise SessionOver("the node ended the stream")
        if response.WhichOneof("message") == "session_lost":
            self._owner.received(self, response)
        if response.WhichOneof("message") != "welcome":
            raise SessionOver("the node did not respond with Welcome")
        if not response.welcome.uses_exchanges:
            raise NodeTooOld(f"The node at {self.address} is too old for this worker: upgrade the nodes first.")
        self._welcomed = self._was_welcomed = True
        self._half_closed = False
        self._ended.clear()
        self._welcomed_s = time.monotonic()
        self._logged_cause = ""
        self.node = response.welcome.node
        self.credit, self.pace, self.settings = StreamCredit(), Pace(), []
        self.note_response()
        self._owner.welcomed(self, response.welcome, hello_s)

    async def _write(self, call: "_Call") -> None:
        # Write errors are ignored, because the reader gets the same failure with its reason.
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                await self._wake.wait()
                self._owner.fill_exchange(self)
                self._wake.clear()
                # Messages that are queued during a write wait for the next iteration, which fills their exchange.
                while self._queue:
                    self.pace.sent(time.monotonic())
                    await call.write(take_exchange(self._queue))
                    if self._wake.is_set():
                        break
                if self._half_closed and not self._queue:
                    await call.done_writing()
                    return

    def _close(self) -> None:
        welcomed, self._welcomed = self._welcomed, False
        if welcomed and time.monotonic() - self._welcomed_s >= _STABLE_AFTER_S:
            self._backoff_s = _FIRST_BACKOFF_S
        if self._half_close_timer is not None:
            self._half_close_timer.cancel()
        self._call = None
        self._queue.clear()
        self.fragments = Fragments()
        self.credit = StreamCredit()
        self.note_response()
        self._ended.set()
        if welcomed:
            self._owner.ended(self)
