"""Counts and times the unary calls of the public services, over gRPC and HTTP alike."""

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from prometheus_client.core import Metric

from raftsched.api.metrics.families import counters, histograms
from raftsched.model.errors import Code, RaftschedError
from raftsched.model.meters import Labels, Meter, Reader, Series

# These series exist from the start, so that rate() sees the first failures too.
_CODES = ("OK", "CANCELLED", *(code.name for code in Code))


class CallMeters:
    """The event loop records, and any thread collects."""

    def __init__(self) -> None:
        self._by_code: dict[Labels, Series] = {(code,): Series() for code in _CODES}
        self._durations = Meter(most=15, names=2, bounds=(0.005, 0.025, 0.1, 0.5, 2.5))

    @contextmanager
    def timed(self, method: str) -> Iterator[None]:
        """A call that its caller gives up on counts as CANCELLED."""
        began_s, code = monotonic(), "CANCELLED"
        try:
            yield
            code = "OK"
        except Exception as error:
            code = (error.code if isinstance(error, RaftschedError) else Code.INTERNAL).name
            raise
        finally:
            now_s = monotonic()
            self._by_code[code,].add()
            self._durations.of((method.rpartition("/")[2], code), int(now_s * 1000)).observe(now_s - began_s)

    def collect(self, read: Reader = Meter.read) -> Iterator[Metric]:
        yield counters("rpcs_total", "Answered calls.", ["code"], self._by_code)
        durations = read(self._durations, int(monotonic() * 1000))
        yield histograms("rpc_seconds", "The time until a call was answered.", ["method", "code"], durations)
