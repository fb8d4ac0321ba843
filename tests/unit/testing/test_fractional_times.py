"""A flow's durations may have fractions of a millisecond, as a real clock gives them. No wait ends early."""

from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta

import pytest

from raftsched.client import Context, InvalidField, RetryAfter, RetryPolicy, Snooze, WaitTimeout
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY
from tests.unit.testing.timed_flows import Service, finish

LENGTH = timedelta(seconds=60, microseconds=200)


def timed_out(ctx: Context) -> None:
    with suppress(WaitTimeout):
        ctx.wait(signal="never", timeout=LENGTH)


@pytest.mark.parametrize(
    "wait", [timed_out, lambda ctx: ctx.sleep(LENGTH), lambda ctx: ctx.sleep_until(MONDAY + LENGTH)]
)
def test_a_wait_is_rounded_up(cluster: LocalCluster, wait: Callable[[Context], None]) -> None:
    after = Service(cluster)
    finish(cluster, lambda ctx: (wait(ctx), after.call())[1])
    assert after.calls_s == [60.001]


@pytest.mark.parametrize("error", [RetryAfter(LENGTH), Snooze(LENGTH), OSError()], ids=repr)
@pytest.mark.parametrize("is_step", [False, True])
def test_a_pause_is_rounded_up(cluster: LocalCluster, error: Exception, *, is_step: bool) -> None:
    card = Service(cluster, error)
    policy = RetryPolicy(initial_backoff=LENGTH)
    finish(cluster, lambda ctx: ctx.step("card", card.call) if is_step else card.call(), retry=policy)
    assert card.calls_s == [0, 60.001]


def test_an_interval_is_not_rounded_because_its_ticks_would_drift(cluster: LocalCluster) -> None:
    with pytest.raises(InvalidField, match="whole number of milliseconds"):
        cluster.client.create("tick", every=LENGTH)
