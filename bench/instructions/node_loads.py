"""The loads for a whole node, with the senders and the worker that make them. Those speak the SDKs' protocol."""

import random
from collections.abc import Sequence
from pathlib import Path

from bench.instructions.machine import WorkNotDone, check_succeeded
from bench.instructions.node import Node
from bench.instructions.parts import Parts
from raftsched.client import JobSpec
from raftsched.client.messages.convert import job_message
from raftsched.v1 import job_pb2
from raftsched.v1.worker_pb2 import Ack, ServerMessage, WorkerMessage

QUEUES = ("default", "mail", "reports")
HANDLERS = [f"h{number}" for number in range(20)]
SLOTS = 16
SENDERS = 200
# The time from one lone job, or one batch, to the next. It divides none of the node's intervals, so that a small shift
# in time does not change how many jobs share a commit.
EVERY_S = 0.13
HANDLER_S = 0.01
# What runs before the count begins, to fill the node's caches and let the interpreter specialize its code.
WARM_UP_JOBS, WARM_UP_BATCHES = 20, 2


class _Senders:
    """Senders of single jobs, each with a stream of its own."""

    def __init__(self, node: Node, count: int, *, tenants: int) -> None:
        self._node = node
        self._tenants = tenants
        self._streams = [node.open_stream("/raftsched.v1.JobService/SendJobs") for _ in range(count)]
        self._rng = random.Random(1)
        # The tag of each sender's last request id, which its next one releases.
        self._tags = ["0" * 32] * count
        self.sent = 0

    def send(self, count: int) -> None:
        """Has `count` senders send one job each at the same moment, and waits for their responses."""
        streams = self._streams[:count]
        for number, stream in enumerate(streams):
            stream.requests.put_nowait(self._request(number).SerializeToString())
        self._node.run_until(lambda: all(stream.responses for stream in streams), "each send has a response")
        for stream in streams:
            (outcome,) = job_pb2.SendJobsResponse.FromString(stream.responses.popleft()).outcomes
            if not outcome.created.job.id or outcome.created.existed:
                raise WorkNotDone(f"a send created no job: {outcome}")

    def _request(self, sender: int) -> job_pb2.SendJobsRequest:
        self.sent += 1
        rng = self._rng
        handler, tenant = rng.randrange(len(HANDLERS)), f"t{int(self._tenants ** rng.random())}"
        spec = JobSpec(HANDLERS[handler], queue=QUEUES[handler % 3], tenant=tenant, payload={"customer": self.sent})
        tag = f"{self._node.clock.wall_ms() // 1_000:08x}{rng.getrandbits(96):024x}"
        request_id, self._tags[sender] = f"auto.{tag}.{self._tags[sender]}", tag
        request = job_pb2.CreateJobRequest(job=job_message(spec, "default"), request_id=request_id)
        return job_pb2.SendJobsRequest(sends=[job_pb2.Send(request=request)], timeout_ms=10_000)


class _Worker:
    """A worker for all queues and handlers. It gets no lease before it has called `offer`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._stream = node.open_stream("/raftsched.v1.WorkerService/Connect")
        self._received: list[ServerMessage] = []
        self._sequence = self._credit = self.completed = 0
        hello = WorkerMessage(hello={"worker": "bench", "queues": QUEUES, "handlers": HANDLERS})
        hello.hello.uses_exchanges = hello.hello.accepts_large_payloads = True
        self._stream.requests.put_nowait(hello.SerializeToString())
        self._heartbeat_every_s = self._take("welcome")[0].welcome.heartbeat_interval_ms / 1_000
        self._heartbeat_s = node.clock.now_s

    def offer(self, count: int, *reports: WorkerMessage) -> None:
        """Asks for `count` more executions, in one exchange with the reports."""
        self._credit += count
        self._send([*reports, WorkerMessage(credit={"total": self._credit})])

    def keep_alive(self) -> None:
        """Sends a heartbeat if one is due. Call it only while the worker holds no lease."""
        if self._node.clock.now_s >= self._heartbeat_s + self._heartbeat_every_s:
            self._heartbeat_s, self._sequence = self._node.clock.now_s, self._sequence + 1
            self._send([WorkerMessage(heartbeat={"sequence": self._sequence})])

    def work(self) -> None:
        """Waits for leases, acknowledges them after HANDLER_S, and waits for the confirmation."""
        clock, batches = self._node.clock, [message.lease_batch for message in self._take("lease_batch")]
        if receipts := [WorkerMessage(receipt={"token": batch.token}) for batch in batches if batch.wants_receipt]:
            self._send(receipts)
        started_ms = clock.wall_ms()
        self._node.sleep_until(clock.now_s + HANDLER_S)
        self._sequence += 1
        ack, count = Ack(sequence=self._sequence), sum(len(batch.execution_ids) for batch in batches)
        for batch in batches:
            completed = ack.leases.add(token=batch.token, execution_ids=batch.execution_ids, results=batch.payloads)
            completed.started_ms.extend([started_ms] * len(batch.execution_ids))
            completed.ended_ms.extend([clock.wall_ms()] * len(batch.execution_ids))
        self.offer(count, WorkerMessage(ack=ack))
        self._take("confirm")
        self.completed += count

    def _send(self, messages: Sequence[WorkerMessage]) -> None:
        self._stream.requests.put_nowait(WorkerMessage(exchange={"messages": messages}).SerializeToString())

    def _take(self, kind: str) -> list[ServerMessage]:
        """Waits until a message of this kind has arrived, and removes and returns all such messages."""
        while not (found := [message for message in self._received if message.WhichOneof("message") == kind]):
            self._node.run_until(lambda: self._stream.responses, f"the worker gets a {kind}")
            message = ServerMessage.FromString(self._stream.responses.popleft())
            self._received += message.exchange.messages or [message]
        self._received = [message for message in self._received if message.WhichOneof("message") != kind]
        return found


def run_sends(directory: Path, size: int, parts: Parts) -> None:
    """Counts only the sends. The worker is busy meanwhile, and runs the jobs afterwards, for the check."""
    node = Node(directory, parts)
    worker, senders = _Worker(node), _Senders(node, min(size, SENDERS), tenants=1_000)

    def send(count: int) -> None:
        for first in range(0, count, SENDERS):
            next_s = node.clock.now_s + EVERY_S
            worker.keep_alive()
            senders.send(min(SENDERS, count - first))
            node.sleep_until(next_s)

    for _ in range(WARM_UP_BATCHES):
        send(min(size, SENDERS))
    with parts.counting():
        send(size)
    worker.offer(senders.sent)
    while worker.completed < senders.sent:
        worker.work()
    check_succeeded(node.core.machine, senders.sent)


def run_lone_job(directory: Path, size: int, parts: Parts) -> None:
    """Counts all that the node does, also between the jobs, so that deferred work does not look like a saving."""
    node = Node(directory, parts)
    worker, senders = _Worker(node), _Senders(node, 1, tenants=1)
    worker.offer(SLOTS)

    def run(count: int) -> None:
        for _ in range(count):
            next_s = node.clock.now_s + EVERY_S
            senders.send(1)
            worker.work()
            worker.keep_alive()
            node.sleep_until(next_s)

    node.sleep_until(node.clock.now_s + 1.0)
    run(WARM_UP_JOBS)
    with parts.counting():
        run(size)
    check_succeeded(node.core.machine, senders.sent)
