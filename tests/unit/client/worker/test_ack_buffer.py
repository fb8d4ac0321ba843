"""The ack buffer batches results into few messages, during an outage and while the worker has a backlog.

Its send window uses the full bandwidth, and keeps the queueing delay short.
"""

import asyncio
import math
from collections import deque

import pytest

from raftsched.client.messages.failure_reports import Report
from raftsched.client.worker.ack_buffer import MIN_WINDOW_BYTES, AckBuffer, ResultCounts, Route, SendWindow
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.v1 import worker_pb2
from tests.unit.client.worker.stream import Stream
from tests.waiting import DEADLINE_S

MESSAGE_BYTES = 32 * 1024
INTERVAL_S = 2.5


class Lasting:
    """A session whose leases never end."""

    has_own_starts = False

    def stop_by_s(self, _grace_ms: int, /) -> float:
        return math.inf

    def lose_lease(self, _block: HeldLeaseBlock, _index: int, /) -> None:
        raise AssertionError("the ack buffer ends no lease")


def held_block(token: int, ack_buffer: AckBuffer) -> HeldLeaseBlock:
    batch = worker_pb2.LeaseBatch(token=token)
    return HeldLeaseBlock(batch, handlers={}, ack_buffer=ack_buffer, session=Lasting(), received_ms=0, received_s=0.0)


async def test_results_buffered_during_an_outage_are_sent_in_few_messages() -> None:
    route: Stream | None = None
    resolved: dict[int, int] = {}

    def choose(_avoid: Route | None) -> Route | None:
        return route

    def resolve(block: HeldLeaseBlock, count: int) -> None:
        resolved[block.token] = resolved.get(block.token, 0) + count

    counts = ResultCounts()
    ack_buffer = AckBuffer(choose_route=choose, on_resolved=resolve, on_flush=lambda: None, counts=counts)
    blocks = [held_block(token, ack_buffer) for token in (1, 2)]
    for execution in range(1, 6_001):
        # Flush after each result, as happens when handlers finish further apart than the batching delay.
        block = blocks[execution % 2]
        if execution % 3:
            ack_buffer.succeeded(block, execution, 1_000, 2_000, b"%d" % execution)
        else:
            ack_buffer.failed(block, execution, 1_000, 2_000, Report("no", classes=("E",)))
        ack_buffer.flush()
    assert ack_buffer.unconfirmed == 6_000

    route = Stream()
    ack_buffer.route_gained()
    assert len(route.messages) < 10
    reported = {}
    for message in route.messages:
        for lease in message.ack.leases:
            assert len(lease.execution_ids) == len(lease.started_ms) == len(lease.ended_ms) == len(lease.results)
            reported.update(dict.fromkeys(lease.execution_ids, lease.token))
        reported.update({failure.execution_id: failure.token for failure in message.fail.failures})
        part = message.ack if message.HasField("ack") else message.fail
        ack_buffer.confirm(route, worker_pb2.Confirm(sequence=part.sequence))
    assert reported == {execution: blocks[execution % 2].token for execution in range(1, 6_001)}
    assert (counts.succeeded, counts.failed, counts.confirmed, ack_buffer.unconfirmed) == (4_000, 2_000, 6_000, 0)
    assert resolved == {1: 3_000, 2: 3_000}


@pytest.mark.parametrize(("longest_s", "together"), [(DEADLINE_S, 3), (0, 1)])
async def test_streaming_results_delay_the_flush_for_a_bounded_time_but_not_the_requests_for_work(
    monkeypatch: pytest.MonkeyPatch, longest_s: float, together: int
) -> None:
    monkeypatch.setattr("raftsched.client.worker.ack_buffer._MAX_LINGER_S", longest_s)
    route, flushed = Stream(), asyncio.Event()

    def ask_for_work() -> None:
        if route.messages:
            flushed.set()
        else:
            ack_buffer.succeeded(block, ack_buffer.pending + 1, 1_000, 2_000)

    ack_buffer = AckBuffer(
        choose_route=lambda _avoid: route,
        on_resolved=lambda _block, _count: None,
        on_flush=ask_for_work,
        counts=ResultCounts(),
        is_streaming=lambda count: count < 3,
    )
    block = held_block(1, ack_buffer)
    ack_buffer.succeeded(block, 1, 1_000, 2_000)
    await asyncio.wait_for(flushed.wait(), DEADLINE_S)
    assert [len(message.ack.leases[0].execution_ids) for message in route.messages] == [together]


async def test_an_idle_worker_sends_a_result_at_once_unless_another_is_unconfirmed() -> None:
    route = Stream()
    ack_buffer = AckBuffer(
        choose_route=lambda _avoid: route,
        on_resolved=lambda _block, _count: None,
        on_flush=lambda: None,
        counts=ResultCounts(),
        is_idle=lambda: True,
    )
    block = held_block(1, ack_buffer)
    loop = asyncio.get_running_loop()
    for execution in (1, 2):
        # The check runs after the timer of a result that is sent immediately, and before that of a batched result.
        seen: asyncio.Future[int] = loop.create_future()
        before_s = loop.time()
        ack_buffer.succeeded(block, execution, 1_000, 2_000)
        check_at_s = loop.time() if execution == 1 else before_s + 0.001
        loop.call_at(check_at_s, lambda seen=seen: seen.set_result(len(route.messages)))
        assert await seen == 1


@pytest.mark.parametrize("bytes_per_s", [50e3, 500e3, 5e6])
@pytest.mark.parametrize("round_trip_s", [0.005, 0.1, 0.6])
def test_the_bandwidth_is_fully_used_and_no_heartbeat_is_delayed_by_an_interval(
    bytes_per_s: float, round_trip_s: float
) -> None:
    window = SendWindow(largest_bytes=16 << 20, heartbeat_interval_s=INTERVAL_S)
    in_flight: deque[tuple[float, float]] = deque()
    now_s = free_at_s = carried = 0.0
    while now_s < 60:
        while window.free_bytes:
            window.sent(MESSAGE_BYTES)
            free_at_s = max(free_at_s, now_s) + MESSAGE_BYTES / bytes_per_s
            in_flight.append((now_s, free_at_s + round_trip_s))
        assert free_at_s - now_s < INTERVAL_S
        sent_s, now_s = in_flight.popleft()
        window.confirmed(MESSAGE_BYTES, now_s - sent_s)
        carried += MESSAGE_BYTES
    assert carried > 0.8 * bytes_per_s * now_s


def test_a_trickle_does_not_open_the_window_and_a_loss_narrows_it() -> None:
    window = SendWindow(largest_bytes=1 << 20, heartbeat_interval_s=INTERVAL_S)
    for size in [1_000] * 1_000 + [MIN_WINDOW_BYTES]:
        window.sent(size)
        window.confirmed(size, 0.01)
    assert window.free_bytes == 2 * MIN_WINDOW_BYTES
    window.sent(10)
    window.lost(10)
    assert window.free_bytes == MIN_WINDOW_BYTES
