"""One worker stream to one node: connects, says hello, carries messages both ways, and connects again when it ends."""

import asyncio
import contextlib
import logging
import random
import time
from collections import deque
from typing import TYPE_CHECKING, Protocol

import grpc
import grpc.aio

from raftsched.client.errors import InvalidField, PermissionDenied, RaftschedError, Unauthenticated, from_rpc
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.channels import open_channel
from raftsched.client.transport.network import explained, no_node_answers, was_never_sent
from raftsched.client.transport.token import TokenSource
from raftsched.client.worker.credit import CreditLine
from raftsched.client.worker.session import Session
from raftsched.v1 import worker_pb2

if TYPE_CHECKING:
    _Call = grpc.aio.StreamStreamCall[bytes, worker_pb2.ServerMessage]

logger = logging.getLogger(__name__)

_METHOD = "/raftsched.v1.WorkerService/Connect"
_WELCOME_TIMEOUT_S = 5.0
# A node has 10 s for its last answers on a stream that the worker has left.
_LEAVE_TIMEOUT_S = 12.0
_FIRST_BACKOFF_S = 0.1
_LONGEST_BACKOFF_S = 2.0
# A stream that lasted for less was of no use: a node that is going away welcomes and dismisses at once.
_USEFUL_S = 2.0
# The reason with which a node of another cluster refuses the session.
_WRONG_CLUSTER = "WRONG_CLUSTER"
# The messages that a heartbeat overtakes. Release is not among them: the heartbeat's answer proves its arrival.
_OVERTAKEN = frozenset({"ack", "fail", "goodbye"})


class StreamOwner(Protocol):
    """The worker that the streams belong to."""

    session: Session | None
    # Held by the stream that opens a session, so that one worker opens one.
    opening: asyncio.Lock

    def hello(self) -> worker_pb2.Hello:
        """The first message: opens a session, or joins the present one."""

    def welcomed(self, stream: "NodeStream", welcome: worker_pb2.Welcome, hello_s: float) -> None:
        """The node has answered the Hello that was sent at `hello_s` (monotonic)."""

    def received(self, stream: "NodeStream", message: worker_pb2.ServerMessage) -> None: ...

    def ended(self, stream: "NodeStream") -> None:
        """The stream had been welcomed and is over."""

    def refused(self, stream: "NodeStream", error: RaftschedError) -> None:
        """The node will never take this worker's hello."""

    def found_other_cluster(self, stream: "NodeStream") -> None:
        """The node belongs to another cluster than those that welcomed this worker."""


class SessionOver(Exception):
    """The node does not know the session (any more)."""


class NodeStream:
    """A Route for messages while `usable`."""

    def __init__(
        self, address: str, owner: StreamOwner, credentials: grpc.ChannelCredentials | None, token: str | None = None
    ) -> None:
        self.address = address
        self.node = 0
        # The session this stream has joined.
        self.session: Session | None = None
        self.credit = CreditLine()
        # Since when a heartbeat of this stream has had no answer.
        self.unanswered_since_s: float | None = None
        # Whether that was forgiven once since it last gave a sign of life.
        self._excused = False
        self._owner = owner
        self._credentials = credentials
        self._token = TokenSource(token)
        self._call: _Call | None = None
        # Each message with its kind.
        self._queue: deque[tuple[str, bytes]] = deque()
        self._wake = asyncio.Event()
        self._welcomed = False
        self._leaving = False
        self._leave_timer: asyncio.TimerHandle | None = None
        self._ended = asyncio.Event()
        # Whether, and when, the newest attempt to connect was welcomed.
        self._was_welcomed = False
        self._welcomed_s = 0.0
        # Whether the log says already that this node cannot be reached.
        self._told = False
        self._backoff_s = _FIRST_BACKOFF_S

    def __repr__(self) -> str:
        return f"<NodeStream {self.address}>"

    @property
    def usable(self) -> bool:
        """Whether messages can be sent, and leases expected."""
        return self._welcomed and not self._leaving

    @property
    def is_leaving(self) -> bool:
        """Whether the stream only waits for the node's last answers."""
        return self._welcomed and self._leaving

    @property
    def queued(self) -> int:
        """Messages that wait to be written: bounded by what the worker holds."""
        return len(self._queue)

    def send(self, message: worker_pb2.WorkerMessage) -> None:
        """Queues the message; it may be changed afterwards."""
        kind = message.WhichOneof("message") or ""
        self._queue.append((kind, message.SerializeToString()))
        if kind == "heartbeat":
            self._queue = deque(sorted(self._queue, key=lambda entry: entry[0] in _OVERTAKEN))
        self._wake.set()

    def heard(self) -> None:
        """The node has given a sign of life."""
        self.unanswered_since_s = None
        self._excused = False

    def confirmed(self) -> None:
        """Results got through. If a proxy cuts this stream short, the next one is opened without a long pause."""
        if not self._leaving:
            self._backoff_s = _FIRST_BACKOFF_S

    def excuse(self) -> None:
        """Forgets a heartbeat that has had no answer: once, so that a node that hangs is found out by the next."""
        if self.unanswered_since_s is not None and not self._excused:
            self.unanswered_since_s = None
            self._excused = True

    def leave(self) -> None:
        """Sends the queued messages, then nothing more; the node ends the stream once it has answered."""
        if self.usable:
            self._leave_timer = asyncio.get_running_loop().call_later(_LEAVE_TIMEOUT_S, self.abort)
        self._leaving = True
        self._wake.set()

    def abort(self) -> None:
        """Ends the stream at once; it connects anew."""
        if self._call is not None:
            self._call.cancel()

    async def wait_ended(self) -> None:
        """Waits until the present connection is over."""
        await self._ended.wait()

    async def run(self) -> None:
        """Keeps the stream connected until cancelled."""
        while True:
            # Each stream gets a new connection: the last may be forgotten by a firewall, or lead to a node that hangs.
            async with open_channel(self.address, self._credentials) as channel:
                await self._serve_and_log(channel)
            await asyncio.sleep(self._backoff_s * random.uniform(0.5, 1.0))
            self._backoff_s = min(self._backoff_s * 2, _LONGEST_BACKOFF_S)

    async def _serve_and_log(self, channel: grpc.aio.Channel) -> None:
        fields: dict[str, object] = {"node_address": self.address}
        try:
            await self._serve(channel)
            logger.info("the node at %s ended the stream", self.address, extra=fields)
        except SessionOver as over:
            logger.warning("%s says that the session is over: %s", self.address, over, extra=fields)
        except TimeoutError:
            self._tell("%s took the connection, but did not answer in time", self.address, extra=fields)
        except grpc.aio.AioRpcError as failure:
            error = explained(from_rpc(failure))
            if was_never_sent(error):
                error = no_node_answers([self.address], error)
            self._tell("stream to %s: %s", self.address, error, extra={**fields, "reason": error.reason})
            # A worker that has worked goes on trying, since its token's file may be replaced.
            is_new = not self.node and self._owner.session is None
            is_denied = is_new and isinstance(error, Unauthenticated | PermissionDenied)
            if is_denied or (isinstance(error, InvalidField) and not self._was_welcomed):
                self._owner.refused(self, error)
            elif error.reason == _WRONG_CLUSTER:
                self._owner.found_other_cluster(self)
        except asyncio.CancelledError:
            # Cancelling the call looks the same as cancelling this task.
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            logger.info("gave up the stream to %s", self.address, extra=fields)

    def _tell(self, message: str, *arguments: object, extra: dict[str, object]) -> None:
        """Warns when a node is lost, not each time it is tried again."""
        logger.log(logging.DEBUG if self._told else logging.WARNING, message, *arguments, extra=extra)
        self._told = True

    async def _serve(self, channel: grpc.aio.Channel) -> None:
        self._was_welcomed = False
        connect = channel.stream_stream(
            _METHOD, request_serializer=None, response_deserializer=worker_pb2.ServerMessage.FromString
        )
        call: _Call = connect(None, metadata=(*caller_metadata(None), *self._token.metadata()))
        writer: asyncio.Task[None] | None = None
        try:
            # A stream that still connects must not keep the others from opening the session.
            await call.wait_for_connection()
            # The call is published only now: cancelling it would not end the wait above.
            self._call = call
            await self._shake_hands(call)
            writer = asyncio.create_task(self._write(call))
            while isinstance(message := await call.read(), worker_pb2.ServerMessage):
                if message.lease_batch.wants_receipt:
                    self.send(worker_pb2.WorkerMessage(receipt=worker_pb2.Receipt(token=message.lease_batch.token)))
                self._owner.received(self, message)
        finally:
            call.cancel()
            if writer is not None:
                writer.cancel()
                await asyncio.wait((writer,))
            self._close()

    async def _shake_hands(self, call: "_Call") -> None:
        if self._owner.session is not None:
            await self._hello(call)
            return
        async with self._owner.opening:
            # Another stream may have opened it while this one waited.
            await self._hello(call)

    async def _hello(self, call: "_Call") -> None:
        hello_s = time.monotonic()
        self.session = self._owner.session
        async with asyncio.timeout(_WELCOME_TIMEOUT_S):
            # The call may have failed while it waited for its turn to say hello: the read says why.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(worker_pb2.WorkerMessage(hello=self._owner.hello()).SerializeToString())
            answer = await call.read()
        if not isinstance(answer, worker_pb2.ServerMessage):
            raise SessionOver("the node ended the stream")
        if answer.WhichOneof("message") == "session_lost":
            self._owner.received(self, answer)
        if answer.WhichOneof("message") != "welcome":
            raise SessionOver("the node did not welcome the worker")
        self._welcomed = self._was_welcomed = True
        self._leaving = False
        self._ended.clear()
        self._welcomed_s = time.monotonic()
        self._told = False
        self.node = answer.welcome.node
        self.credit = CreditLine()
        self.heard()
        self._owner.welcomed(self, answer.welcome, hello_s)

    async def _write(self, call: "_Call") -> None:
        # A failed write is told by the read as well, with the reason.
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                await self._wake.wait()
                self._wake.clear()
                while self._queue:
                    _, data = self._queue.popleft()
                    await call.write(data)
                if self._leaving:
                    await call.done_writing()
                    return

    def _close(self) -> None:
        welcomed, self._welcomed = self._welcomed, False
        if welcomed and time.monotonic() - self._welcomed_s >= _USEFUL_S:
            self._backoff_s = _FIRST_BACKOFF_S
        if self._leave_timer is not None:
            self._leave_timer.cancel()
        self._call = None
        self._queue.clear()
        self.credit = CreditLine()
        self.heard()
        self._ended.set()
        if welcomed:
            self._owner.ended(self)
