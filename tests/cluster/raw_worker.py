"""A worker stream that a test drives message by message, to send what the SDK's worker never would."""

import queue
import threading
import time
from collections.abc import Iterator

import grpc

from raftsched.v1 import worker_pb2, worker_pb2_grpc
from tests.cluster.api import Node
from tests.waiting import TIMEOUT_SCALE

Message = worker_pb2.WorkerMessage

# The sequence number of automatic heartbeats. The heartbeats that a test sends count from 1.
AUTOMATIC_SEQUENCE = 0


class StreamEnded(AssertionError):
    """The stream ended during a wait for a message. `error` is its status, or None if it ended with OK."""

    def __init__(self, error: grpc.RpcError | None) -> None:
        super().__init__(f"the stream ended: {error!r}")
        self.error = error


class RawWorker:
    """One worker stream to one node. The node's messages are buffered until `receive` asks for their kind.

    By default a background thread renews the session, so a test may take any time between two steps.
    """

    def __init__(self, node: Node) -> None:
        self._outgoing: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
        self._incoming: queue.SimpleQueue[worker_pb2.ServerMessage | StreamEnded] = queue.SimpleQueue()
        self._buffered: list[worker_pb2.ServerMessage] = []
        self._ended: StreamEnded | None = None
        self._sequence = 0
        # The fencing tokens of all leases received so far.
        self._tokens: list[int] = []
        self._closed = threading.Event()
        self._renewer: threading.Thread | None = None
        self.session = 0
        self._call = worker_pb2_grpc.WorkerServiceStub(node.channel).Connect(iter(self._outgoing.get, None))
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __enter__(self) -> "RawWorker":
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self._outgoing.put(None)
        self._call.cancel()
        self._reader.join()
        if self._renewer is not None:
            self._renewer.join()

    def _renew(self, every_s: float) -> None:
        """Sends automatic heartbeats, which list every lease received.

        Their sequence number is lower than that of the test's heartbeats, so only the test can report a lease as
        missing.
        """
        while not self._closed.wait(every_s):
            self.send(
                Message(heartbeat=worker_pb2.Heartbeat(sequence=AUTOMATIC_SEQUENCE, held_tokens=list(self._tokens)))
            )

    def _read(self) -> None:
        try:
            for message in self._call:
                kind = message.WhichOneof("message")
                if kind == "renewed" and message.renewed.sequence == AUTOMATIC_SEQUENCE:
                    continue
                if kind == "lease_batch":
                    self._tokens.append(message.lease_batch.token)
                self._incoming.put(message)
            self._incoming.put(StreamEnded(None))
        except grpc.RpcError as error:
            self._incoming.put(StreamEnded(error))

    def send(self, message: Message) -> None:
        self._outgoing.put(message)

    def hello(self, name: str, queue_name: str, session: int = 0, *, auto_renew: bool = True) -> worker_pb2.Welcome:
        """Opens a session, or joins `session`, which another stream must renew. Returns the Welcome."""
        self.send(Message(hello=worker_pb2.Hello(worker=name, session=session, queues=[queue_name])))
        welcome = self.receive("welcome").welcome
        self.session = welcome.session
        if auto_renew and not session:
            every_s = welcome.heartbeat_interval_ms / 1_000
            self._renewer = threading.Thread(target=self._renew, args=(every_s,), daemon=True)
            self._renewer.start()
        return welcome

    def credit(self, total: int) -> None:
        self.send(Message(credit=worker_pb2.Credit(total=total)))

    def heartbeat(self, *held_tokens: int) -> worker_pb2.Renewed:
        self._sequence += 1
        self.send(Message(heartbeat=worker_pb2.Heartbeat(sequence=self._sequence, held_tokens=held_tokens)))
        return self.receive("renewed").renewed

    def lease(self) -> worker_pb2.LeaseBatch:
        return self.receive("lease_batch").lease_batch

    def ack(self, token: int, *execution_ids: int) -> worker_pb2.Confirm:
        """Acks the executions and returns the confirmation. Resends the ack while the node asks for a retry."""
        while True:
            self.send_ack(token, *execution_ids)
            confirm = self.receive("confirm").confirm
            assert confirm.sequence == self._sequence
            if not confirm.retry:
                return confirm

    def send_ack(self, token: int, *execution_ids: int) -> None:
        """Acks the executions without waiting for the confirmation."""
        self._sequence += 1
        now = time.time_ns() // 1_000_000
        count = len(execution_ids)
        completed = worker_pb2.Completed(
            token=token, execution_ids=execution_ids, started_ms=[now] * count, ended_ms=[now] * count
        )
        self.send(Message(ack=worker_pb2.Ack(sequence=self._sequence, leases=[completed])))

    def fail(self, token: int, execution_id: int, error: str) -> worker_pb2.Confirm:
        self._sequence += 1
        now = time.time_ns() // 1_000_000
        failure = worker_pb2.Failure(token=token, execution_id=execution_id, started_ms=now, ended_ms=now, error=error)
        self.send(Message(fail=worker_pb2.Fail(sequence=self._sequence, failures=[failure])))
        return self.receive("confirm").confirm

    def receive(self, kind: str, deadline_s: float = 15.0) -> worker_pb2.ServerMessage:
        """Returns the next message of this kind. Raises StreamEnded, or AssertionError after the deadline."""
        for position, message in enumerate(self._buffered):
            if message.WhichOneof("message") == kind:
                return self._buffered.pop(position)
        for message in self._arriving(deadline_s):
            if message.WhichOneof("message") == kind:
                return message
            self._buffered.append(message)
        raise AssertionError(f"no {kind} within {deadline_s} s; came: {self._buffered}")

    def end(self, deadline_s: float) -> grpc.RpcError | None:
        """Waits for the stream to end, and returns its error. Returns None for OK, or if it is open at the deadline."""
        try:
            self._buffered.extend(self._arriving(deadline_s))
        except StreamEnded as ended:
            return ended.error
        return None

    def refusal(self) -> grpc.RpcError:
        """Returns the error with which the node ends the stream. Raises AssertionError if there is none."""
        error = self.end(15.0)
        assert error is not None, f"the stream was not refused; it ended: {self._ended is not None}"
        return error

    def _arriving(self, deadline_s: float) -> Iterator[worker_pb2.ServerMessage]:
        deadline = time.monotonic() + deadline_s * TIMEOUT_SCALE
        while (left := deadline - time.monotonic()) > 0:
            if self._ended is not None:
                raise self._ended
            try:
                item = self._incoming.get(timeout=left)
            except queue.Empty:
                return
            if isinstance(item, StreamEnded):
                self._ended = item
            else:
                yield item
