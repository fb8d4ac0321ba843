"""Renews a session over streams of its own while the worker's event loop is blocked: rule W24.

The worker's usual streams belong to the event loop. These use gRPC's blocking API, and exist only during a *standby*.
`LoopWatch` (loop_watch.py) decides when one begins and ends.
"""

import contextlib
import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Iterator, Sequence

import grpc

from raftsched.client.transport import greenlets, stand_in
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.network import CHANNEL_OPTIONS
from raftsched.client.transport.pem_files import Plaintext
from raftsched.client.transport.token import TokenSource
from raftsched.client.worker.session import Session
from raftsched.client.worker.streams import CONNECT_METHOD
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)

_POLL_INTERVAL_S = 0.05
# The maximum number of fencing tokens in `Standby.disowned`. The oldest are forgotten.
_MAX_DISOWNED = 65_536


class StandbyStream:
    """One connection to a node. Its own thread passes each response to `inbox`, and then sets `has_ended`."""

    def __init__(
        self,
        address: str,
        credentials: grpc.ChannelCredentials | None,
        token: TokenSource,
        inbox: "queue.SimpleQueue[tuple[StandbyStream, worker_pb2.ServerMessage]]",
    ) -> None:
        self.is_welcomed = self.has_ended = False
        self.opened_s = time.monotonic()
        # Since when the node owes a response, or infinity.
        self.asked_s = self.opened_s
        self._unsent: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        if credentials is None or isinstance(credentials, Plaintext):
            self._channel = grpc.insecure_channel(address, CHANNEL_OPTIONS)
        else:
            self._channel = grpc.secure_channel(address, credentials, CHANNEL_OPTIONS)
        connect = self._channel.stream_stream(CONNECT_METHOD, None, worker_pb2.ServerMessage.FromString)
        call = connect(iter(self._unsent.get, None), metadata=(*caller_metadata(None), *token.metadata()))

        def read() -> None:
            try:
                for message in call:
                    for part in message.exchange.messages or [message]:
                        inbox.put((self, part))
            except grpc.RpcError as error:
                logger.debug("the standby stream to %s has ended: %s", address, error)
            finally:
                self.has_ended = True

        threading.Thread(target=read, name="raftsched-standby", daemon=True).start()

    def send(self, message: worker_pb2.WorkerMessage, *, is_repeat: bool = False) -> None:  # noqa: ARG002 - a Route
        self._unsent.put(message.SerializeToString())

    def close(self) -> None:
        self._unsent.put(None)
        self._channel.close()


class Standby:
    """The standby streams, one for each address. Only the `LoopWatch` thread changes it."""

    def __init__(
        self,
        addresses: Sequence[str],
        credentials: grpc.ChannelCredentials | None,
        token: str | None,
        *,
        hello: Callable[[], worker_pb2.Hello],
        heartbeat: Callable[[Session], worker_pb2.WorkerMessage],
    ) -> None:
        self._addresses = addresses
        self._credentials = credentials
        self._token = TokenSource(token)
        self._hello = hello
        self._heartbeat = heartbeat
        self._streams: dict[str, StandbyStream] = {}
        self._inbox: queue.SimpleQueue[tuple[StandbyStream, worker_pb2.ServerMessage]] = queue.SimpleQueue()
        # When each heartbeat of this standby was sent, by sequence number, and when the next one is due.
        self._sent_s: dict[int, float] = {}
        self._due_s = 0.0
        # When the latest standby ended. It is infinite while one lasts.
        self._ended_s = -math.inf
        # The fencing tokens of leases that may have been released while they waited unread in the worker's usual
        # streams. The event loop must start nothing under them.
        self.disowned: dict[int, None] = {}

    @property
    def is_possible(self) -> bool:
        """gRPC's blocking API would hang gevent's hub, and the test kit's cluster has no network."""
        return not greenlets.under_gevent() and stand_in.current is None

    def has_overlapped(self, since_s: float) -> bool:
        """Whether there has been a standby since this time."""
        return since_s < self._ended_s

    def disown(self, session: Session, token: int) -> bool:
        """Returns whether the lease is still unread, and may therefore be released.

        The loop may resume at any moment. It first takes a lease and then looks at `disowned`, and this does the
        reverse, so at least one of the two threads notices the other.
        """
        self.disowned[token] = None
        if len(self.disowned) > _MAX_DISOWNED:
            del self.disowned[next(iter(self.disowned))]
        return token not in session.tokens()

    def hasten_heartbeat(self) -> None:
        self._due_s = 0.0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self._ended_s = math.inf
        try:
            yield
        finally:
            for stream in self._streams.values():
                stream.close()
            self._streams, self._sent_s, self._inbox = {}, {}, queue.SimpleQueue()
            self._ended_s = time.monotonic()

    def poll(self, session: Session) -> tuple[StandbyStream, worker_pb2.ServerMessage] | None:
        """Keeps the session renewed for a moment. Returns a node's message, if one arrives meanwhile."""
        self._connect(session)
        welcomed = [one for one in self._streams.values() if one.is_welcomed and not one.has_ended]
        if welcomed and time.monotonic() >= self._due_s:
            responsive = [one for one in welcomed if one.asked_s == math.inf] or welcomed
            self._send_heartbeat(session, responsive[len(self._sent_s) % len(responsive)])
        try:
            stream, message = self._inbox.get(timeout=_POLL_INTERVAL_S)
        except queue.Empty:
            return None
        if message.HasField("welcome"):
            stream.is_welcomed, stream.asked_s = True, math.inf
            self._send_heartbeat(session, stream)
        elif message.HasField("renewed"):
            stream.asked_s = math.inf
            session.renewed_s = max(session.renewed_s, self._sent_s.get(message.renewed.sequence, -math.inf))
        elif message.HasField("drain"):
            stream.close()
        return stream, message

    def _connect(self, session: Session) -> None:
        """Opens the missing streams, and replaces those that have ended or gone silent."""
        now_s = time.monotonic()
        for address in self._addresses:
            if (old := self._streams.get(address)) is not None:
                may_retry = old.has_ended and now_s - old.opened_s >= session.heartbeat_timeout_s / 2
                if not may_retry and now_s - old.asked_s < 2 * session.heartbeat_interval_s:
                    continue
                old.close()
            hello = self._hello()
            hello.session, hello.is_standby, hello.serves_output = session.id, True, False
            stream = self._streams[address] = StandbyStream(address, self._credentials, self._token, self._inbox)
            stream.send(worker_pb2.WorkerMessage(hello=hello))

    def _send_heartbeat(self, session: Session, stream: StandbyStream) -> None:
        message, now_s = self._heartbeat(session), time.monotonic()
        self._sent_s[message.heartbeat.sequence] = now_s
        self._due_s = now_s + min(session.heartbeat_timeout_s, 1.0)
        stream.asked_s = min(stream.asked_s, now_s)
        stream.send(message)
