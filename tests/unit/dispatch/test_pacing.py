"""The exchange interval and the size of batches follow what the node has measured."""

import pytest

from raftsched.dispatch.pacing import BUSY_FOR_S, Pacing


@pytest.mark.parametrize(
    ("streams", "round_s", "interval_ms"),
    [(2, 0, 1), (2, 5, 1), (500, 0, 295), (5_000, 0, 2_000), (108, 0.05, 120), (500, 0.2, 850), (500, 1, 2_000)],
)
def test_the_interval_follows_the_busy_streams_and_the_rounds(streams: int, round_s: float, interval_ms: int) -> None:
    pacing = Pacing()
    for stream in range(streams):
        pacing.note_busy(stream, 0.0)
        pacing.note_round(round_s)
    pacing.set_interval(1.0, has_backlog=True)
    assert pacing.interval_ms == pytest.approx(interval_ms, rel=0.01)
    pacing.set_interval(3.1, has_backlog=False)
    assert pacing.interval_ms == 0


@pytest.mark.parametrize(
    ("busy", "round_s", "is_full", "interval_ms"), [(500, 0.2, True, 1_476), (0, 0.2, False, 0), (0, 1, False, 2_000)]
)
def test_a_node_that_is_the_bottleneck_thins_out_messages_further(
    busy: int, round_s: float, is_full: bool, interval_ms: int
) -> None:
    pacing = Pacing()
    for _ in range(50):
        pacing.note_round(round_s)
    for stream in range(busy):
        pacing.note_busy(stream, 0.0)
    pacing.set_interval(1.0, has_backlog=False, is_full=is_full, open_streams=500)
    assert pacing.interval_ms == pytest.approx(interval_ms, rel=0.01)


def test_batches_shrink_on_a_slow_node_and_beside_senders_and_then_recover() -> None:
    def limit_after(each_s: float, now_s: float) -> int:
        for _ in range(50):
            pacing.leases.note(count := pacing.lease_limit(now_s), count * each_s)
        return round(pacing.lease_limit(now_s), -1)

    pacing = Pacing()
    assert [limit_after(each_s, 0) for each_s in (20e-6, 250e-6, 0.01, 100e-6)] == [4_000, 2_000, 1_000, 4_000]
    pacing.sent_s = 0
    assert [limit_after(100e-6, now_s) for now_s in (0, BUSY_FOR_S)] == [1_500, 4_000]


def test_the_fixed_cost_of_small_batches_does_not_shrink_large_ones() -> None:
    pacing = Pacing()
    pacing.leases.note(1, 0.01)
    assert pacing.lease_limit(0) == 4_000
