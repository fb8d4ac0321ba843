"""The values that describe how often and how long handlers have run."""

from datetime import datetime, timedelta

from raftsched.client.enums.handler_stats import HandlerOrder as HandlerOrder
from raftsched.client.messages.frozen import frozen


@frozen(kw_only=True)
class HandlerFigures:
    """A handler's figures for one period. A time is None if nothing was measured."""

    # The attempts that ended, whatever their outcome. An attempt that lost its lease does not count.
    attempts: int
    attempts_per_s: float
    # The attempts that failed or timed out.
    failed: int
    # The mean time from an execution's due time to its first lease.
    mean_wait: timedelta | None
    # Quantiles of the run times, accurate to 10%.
    median: timedelta | None
    p95: timedelta | None
    # The sum of the run times, and its share among all handlers of the selected namespaces, from 0 to 1.
    slot_time: timedelta
    slot_share: float


@frozen(kw_only=True)
class Slowdown:
    """Compares a handler's runs since `start_time` with all its earlier runs in the history."""

    factor: float
    start_time: datetime
    median: timedelta
    runs: int
    earlier_median: timedelta
    earlier_runs: int


@frozen(kw_only=True)
class HandlerSteps:
    """Series for charts, with one value for each of `HandlerPeriods.step_times`. 0 may mean "not measured"."""

    attempts: tuple[float, ...]
    failed: tuple[float, ...]
    wait_ms: tuple[float, ...]
    median_ms: tuple[float, ...]
    p95_ms: tuple[float, ...]


@frozen(kw_only=True)
class HandlerStats:
    """One handler in one namespace."""

    namespace: str
    handler: str
    current: HandlerFigures
    # None if the history begins within the current period.
    before: HandlerFigures | None
    # None unless the handler has become at least twice as slow, and still is.
    slowdown: Slowdown | None
    steps: HandlerSteps


@frozen(kw_only=True)
class HandlerPeriods:
    """`current` covers `start_time` to `end_time`, and `before` covers `before_time` to `start_time`."""

    period: timedelta
    before_time: datetime | None
    start_time: datetime
    end_time: datetime
    # The start of each step of `HandlerSteps`. Recent steps are shorter.
    step_times: tuple[datetime, ...]


@frozen(kw_only=True)
class HandlerReport:
    """The result of `Client.handler_stats`. `total` and `slower` also count the handlers beyond the limit."""

    handlers: tuple[HandlerStats, ...]
    periods: HandlerPeriods
    total: int
    slower: int
