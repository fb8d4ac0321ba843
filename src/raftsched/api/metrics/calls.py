"""Counts and times the unary calls of the public services, whether they arrive by gRPC or HTTP.

The interceptor records each call here, and a scrape exports the results as `rpcs_total` and `rpc_seconds`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from prometheus_client.core import Metric

from raftsched.api.metrics.families import counters, histograms
from raftsched.model.errors import Code, RaftschedError
from raftsched.model.meters import Labels, Meter, Reader, Series

# Every status code has a series from the start, so that Prometheus's rate() also sees the first failure.
_CODES = ("OK", "CANCELLED", *(code.name for code in Code))


def code_name(error: BaseException) -> str:
    """Returns the status of a call that has raised this. A call that the client abandons is CANCELLED."""
    if not isinstance(error, Exception):
        return "CANCELLED"
    return (error.code if isinstance(error, RaftschedError) else Code.INTERNAL).name


class CallMeters:
    """The call counters and latency histograms of one server. Only the event loop records; any thread may collect."""

    def __init__(self) -> None:
        self._by_code: dict[Labels, Series] = {(code,): Series() for code in _CODES}
        self._durations = Meter(most=15, names=2, bounds=(0.005, 0.025, 0.1, 0.5, 2.5))

    @contextmanager
    def timed(self, method: str | None) -> Iterator[None]:
        """Measures the call in the block. Without `method` it is only counted, as a long poll is."""
        began_s, name = monotonic(), method and method.rpartition("/")[2]
        try:
            yield
        except BaseException as error:
            self.record(name, code_name(error), began_s)
            raise
        self.record(name, "OK", began_s)

    def record(self, name: str | None, code: str, began_s: float) -> None:
        """`name` is that of the method, without its service."""
        now_s = monotonic()
        self._by_code[code,].add()
        if name is not None:
            self._durations.of((name, code), int(now_s * 1000)).observe(now_s - began_s)

    def collect(self, read: Reader = Meter.read) -> Iterator[Metric]:
        yield counters("rpcs_total", "Completed gRPC and REST calls, excluding streams.", ["code"], self._by_code)
        durations = read(self._durations, int(monotonic() * 1000))
        yield histograms(
            "rpc_seconds", "The latency of gRPC and REST calls, excluding streams.", ["method", "code"], durations
        )
