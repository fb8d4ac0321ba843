"""Leases reach a worker before the grant timeout, however low its bandwidth is."""

from collections import deque

import pytest

from raftsched.dispatch.lease_pace import SMALLEST_ALLOWANCE_BYTES, UNPACED_BYTES_LIMIT, LeasePace
from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2
from tests.unit.dispatch.stream_support import Setup, hello

INTERVAL_S = 2.5


@pytest.mark.parametrize(("size_bytes", "limit"), [(26, 108_890), (1_000, 2_831), (20 << 20, 1)])
def test_a_lease_asks_for_no_more_than_would_fit_at_the_latest_size(size_bytes: int, limit: int) -> None:
    pace = LeasePace(INTERVAL_S, has_receipts=False)
    pace.sent(1, 1, 100_000, 0.0)
    pace.sent(2, 2, 2 * size_bytes, 0.0)
    assert pace.limits() == (limit, UNPACED_BYTES_LIMIT)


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
            if pace.sent(token, 1, size, now_s):
                receipts.append((token, free_at_s + round_trip_s))
        assert free_at_s - now_s < INTERVAL_S
        arrived, now_s = receipts.popleft()
        pace.received(arrived, now_s)
    assert carried > 0.7 * bytes_per_s * now_s


@pytest.mark.parametrize("sends_receipts", [True, False])
async def test_only_a_worker_that_sends_receipts_is_waited_for(sends_receipts: bool) -> None:
    setup, first = Setup(), hello()
    submitted = setup.core.loop_submitted
    first.hello.sends_receipts = sends_receipts
    await setup.stream.hello(first)
    await setup.stream.handle(worker_pb2.WorkerMessage(credit=worker_pb2.Credit(total=10)))
    setup.core.plan()
    limit = submitted.commands[0].lease_many.shares[0].bytes_limit
    assert limit == (SMALLEST_ALLOWANCE_BYTES if sends_receipts else UNPACED_BYTES_LIMIT)
    submitted.resolve(Leased(7, 9, [1], [1], [0], [1], [1], payloads=[bytes(100_000)]))
    assert setup.sent()[-1].lease_batch.wants_receipt is sends_receipts
    setup.core.plan()
    assert bool(submitted.waiting) is not sends_receipts
    await setup.stream.handle(worker_pb2.WorkerMessage(receipt=worker_pb2.Receipt(token=9)))
    setup.core.plan()
    assert submitted.waiting


def test_the_last_eighth_of_the_allowance_waits_for_a_receipt() -> None:
    pace = LeasePace(INTERVAL_S)
    assert pace.sent(1, 1, SMALLEST_ALLOWANCE_BYTES * 7 // 8, 0.0)
    assert pace.free_bytes == SMALLEST_ALLOWANCE_BYTES // 8
    pace.sent(2, 1, 1, 0.0)
    assert pace.free_bytes == 0
    pace.received(1, 0.01)
    assert pace.free_bytes > SMALLEST_ALLOWANCE_BYTES
