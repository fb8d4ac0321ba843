"""Results on their way while no node is connected."""

from raftsched.client.failures import Report
from raftsched.client.worker.leases import HeldBlock
from raftsched.client.worker.outbox import Outbox, OutboxCounts, Route
from raftsched.v1 import worker_pb2


class Stream:
    def __init__(self) -> None:
        self.messages: list[worker_pb2.WorkerMessage] = []

    def send(self, message: worker_pb2.WorkerMessage) -> None:
        copy = worker_pb2.WorkerMessage()
        copy.CopyFrom(message)
        self.messages.append(copy)


async def test_results_of_an_outage_are_told_in_few_messages_when_it_is_over() -> None:
    route: Stream | None = None
    settled: dict[int, int] = {}

    def choose(_avoid: Route | None) -> Route | None:
        return route

    def settle(block: HeldBlock, count: int) -> None:
        settled[block.token] = settled.get(block.token, 0) + count

    counts = OutboxCounts()
    outbox = Outbox(choose_route=choose, settled=settle, on_flush=lambda: None, counts=counts)
    blocks = [
        HeldBlock(worker_pb2.LeaseBatch(token=token), handlers=(), outbox=outbox, received_ms=0, received_s=0.0)
        for token in (1, 2)
    ]
    for execution in range(1, 6_001):
        # As handlers do that end one after the other, for longer than results gather.
        block = blocks[execution % 2]
        if execution % 3:
            outbox.succeeded(block, execution, 1_000, 2_000, b"%d" % execution)
        else:
            outbox.failed(block, execution, 1_000, 2_000, Report("no", classes=("E",)))
        outbox.flush()
    assert outbox.unconfirmed == 6_000

    route = Stream()
    outbox.route_gained()
    assert len(route.messages) < 10
    told = {}
    for message in route.messages:
        for lease in message.ack.leases:
            assert len(lease.execution_ids) == len(lease.started_ms) == len(lease.ended_ms) == len(lease.results)
            told.update(dict.fromkeys(lease.execution_ids, lease.token))
        told.update({failure.execution_id: failure.token for failure in message.fail.failures})
        part = message.ack if message.HasField("ack") else message.fail
        outbox.confirm(route, worker_pb2.Confirm(sequence=part.sequence))
    assert told == {execution: blocks[execution % 2].token for execution in range(1, 6_001)}
    assert (counts.succeeded, counts.failed, counts.confirmed, outbox.unconfirmed) == (4_000, 2_000, 6_000, 0)
    assert settled == {1: 3_000, 2: 3_000}
