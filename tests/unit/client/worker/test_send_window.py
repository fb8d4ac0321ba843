"""The send window uses the full bandwidth, and keeps the queueing delay short."""

from collections import deque

import pytest

from raftsched.client.worker.send_window import MIN_BYTES, SendWindow

MESSAGE_BYTES = 32 * 1024
INTERVAL_S = 2.5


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
    for size in [1_000] * 1_000 + [MIN_BYTES]:
        window.sent(size)
        window.confirmed(size, 0.01)
    assert window.free_bytes == 2 * MIN_BYTES
    window.sent(10)
    window.lost(10)
    assert window.free_bytes == MIN_BYTES
