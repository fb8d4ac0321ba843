"""Leases reach a worker before the grant timeout, however low its bandwidth is."""

import random
from collections import deque

import pytest

from raftsched.dispatch.lease_pace import SMALLEST_ALLOWANCE_BYTES, UNPACED_BYTES_LIMIT, LeasePace
from raftsched.state.results import Leased, LeasedMany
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
    submitted.resolve(LeasedMany({0: Leased(7, 9, [1], bytes(8), [0], [1], [1], payloads=[bytes(100_000)])}))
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


def test_a_steady_stream_needs_one_receipt_for_each_heartbeat_interval() -> None:
    pace, asked_s = LeasePace(INTERVAL_S), []
    for token in range(1, 41):
        assert pace.free_bytes >= 30_000
        if pace.sent(token, 15, 30_000, now_s := token / 4):
            asked_s.append(now_s)
            pace.received(token, now_s + 0.1)
        pace.reported_token = token
    assert asked_s == [0.25, 2.75, 5.25, 7.75]


def test_batches_that_arrived_long_ago_do_not_raise_the_allowance() -> None:
    pace, bytes_per_s = LeasePace(INTERVAL_S), 200_000
    for token in range(1, 200):
        if pace.sent(token, 1, 20_000, now_s := token / 4):
            pace.received(token, now_s + 20_000 / bytes_per_s)
        assert pace.free_bytes < bytes_per_s * INTERVAL_S / 3


def test_a_stream_whose_allowance_is_used_up_has_a_receipt_coming() -> None:
    chance, pace, now_s = random.Random(0), LeasePace(INTERVAL_S), 0.0
    awaited: deque[int] = deque()
    for token in range(1, 20_000):
        now_s += chance.choice((0.001, 0.01, 0.1, 0.5))
        while not pace.free_bytes or (awaited and chance.random() < 0.6):
            pace.received(awaited.popleft(), now_s)
        if pace.sent(token, 1, chance.randint(1, chance.choice((100, 16_000, 50_000))), now_s):
            awaited.append(token)
        if chance.random() < 0.3:
            pace.reported_token = token


@pytest.mark.parametrize(("token", "reported"), [(9, 9), (10, 0)])
async def test_an_ack_confirms_only_a_batch_of_its_own_stream(token: int, reported: int) -> None:
    setup = Setup()
    await setup.stream.hello(hello())
    await setup.stream.handle(worker_pb2.WorkerMessage(credit=worker_pb2.Credit(total=10)))
    setup.core.plan()
    setup.core.loop_submitted.resolve(LeasedMany({0: Leased(7, 9, [1], bytes(8), [0], [1], [1])}))
    completed = worker_pb2.Completed(token=token, execution_ids=[1], started_ms=[1], ended_ms=[2])
    await setup.stream.handle(worker_pb2.WorkerMessage(ack=worker_pb2.Ack(sequence=1, leases=[completed])))
    assert setup.stream._pace.reported_token == reported
