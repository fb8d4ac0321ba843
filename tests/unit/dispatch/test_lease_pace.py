"""Leases reach a worker before the grant timeout, however low its bandwidth is."""

from collections import deque
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.lease_loop import PAYLOAD_BYTES_LIMIT
from raftsched.dispatch.lease_pace import BYTES_PER_EXECUTION, SMALLEST_ALLOWANCE_BYTES, LeasePace, message_bytes
from raftsched.dispatch.worker_messages import lease_message
from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2
from tests.unit.dispatch.stream_support import Setup, hello
from tests.unit.state.support.machines import Node

INTERVAL_S = 2.5


def leased(token: int, size: int) -> Leased:
    """Returns a lease whose message counts as `size` bytes, or as BYTES_PER_EXECUTION if that is more."""
    return Leased(7, token, [token], [token], [0], [1], [1], payloads=[bytes(max(0, size - BYTES_PER_EXECUTION))])


@pytest.mark.parametrize("tenants", [1, 500])
@pytest.mark.parametrize("payload_bytes", [0, 100])
def test_the_estimate_covers_the_whole_message(tmp_path: Path, tenants: int, payload_bytes: int) -> None:
    node, names = Node(tmp_path), [f"customer-{number}" for number in range(tenants)]
    with closing(node.machine):
        found = node.run(node.open_session(), 500, tenants=names, payloads=[bytes(payload_bytes)] * 500)
    assert 0.9 < message_bytes(found) / lease_message(found).ByteSize() < 1.25


@pytest.mark.parametrize("bytes_per_s", [30e3, 500e3, 10e6])
@pytest.mark.parametrize("round_trip_s", [0.005, 0.2])
def test_batches_use_the_bandwidth_and_arrive_within_a_heartbeat(bytes_per_s: float, round_trip_s: float) -> None:
    pace = LeasePace(INTERVAL_S)
    receipts: deque[tuple[int, float]] = deque()
    now_s = free_at_s = carried = 0.0
    token = 0
    while now_s < 30:
        while size := min(pace.free_bytes, 100_000):
            token += 1
            carried += size
            free_at_s = max(free_at_s, now_s) + size / bytes_per_s
            if pace.sent(leased(token, size), now_s):
                receipts.append((token, free_at_s + round_trip_s))
        assert free_at_s - now_s < INTERVAL_S
        arrived, now_s = receipts.popleft()
        pace.received(arrived, now_s)
    assert carried > 0.7 * bytes_per_s * now_s


@pytest.mark.parametrize("sends_receipts", [True, False])
async def test_only_a_worker_that_sends_receipts_is_waited_for(sends_receipts: bool) -> None:
    setup, first = Setup(), hello()
    loop, submitted = setup.core.lease_loop, setup.core.loop_submitted
    first.hello.sends_receipts = sends_receipts
    await setup.stream.hello(first)
    await setup.stream.handle(worker_pb2.WorkerMessage(credit=worker_pb2.Credit(total=10)))
    loop.step()
    limit = submitted.commands[0].lease.payload_bytes_limit
    assert limit == (SMALLEST_ALLOWANCE_BYTES if sends_receipts else PAYLOAD_BYTES_LIMIT)
    submitted.resolve(leased(9, 100_000))
    assert setup.sent()[-1].lease_batch.wants_receipt is sends_receipts
    loop.step()
    assert bool(submitted.waiting) is not sends_receipts
    await setup.stream.handle(worker_pb2.WorkerMessage(receipt=worker_pb2.Receipt(token=9)))
    loop.step()
    assert submitted.waiting


def test_the_last_eighth_of_the_allowance_waits_for_a_receipt() -> None:
    pace = LeasePace(INTERVAL_S)
    assert pace.sent(leased(1, SMALLEST_ALLOWANCE_BYTES * 7 // 8), 0.0)
    assert pace.free_bytes == SMALLEST_ALLOWANCE_BYTES // 8
    pace.sent(leased(2, 1), 0.0)
    assert pace.free_bytes == 0
    pace.received(1, 0.01)
    assert pace.free_bytes > SMALLEST_ALLOWANCE_BYTES
