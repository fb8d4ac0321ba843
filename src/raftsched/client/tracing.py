"""Switches OpenTelemetry traces on for this process. Until then, the library is not even imported."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftsched.client.spans import Spans

# None while traces are off.
spans: "Spans | None" = None


def enable_tracing(*, export: bool = False) -> None:
    """Traces the changing calls of all clients, and every attempt of all workers, in this process.

    Spans go to the global tracer provider. With `export`, a process without a provider gets one that exports spans as
    the OTEL_* variables say, by default over OTLP/gRPC. A variable that cannot be obeyed is logged as a warning.
    Raises ImportError unless raftsched is installed with its extra `otel`.
    """
    global spans
    try:
        from raftsched.client.spans import Spans

        spans = Spans(exports=export)
    except ModuleNotFoundError as error:
        raise ImportError(f"traces need {error.name}: install raftsched with its extra, as in '.[otel]'") from error


def trace_headers() -> dict[str, str]:
    """`traceparent` and `tracestate` of the current span; empty without a span, or while traces are off."""
    return spans.headers() if spans is not None else {}


def hand_over() -> Callable[[], None] | None:
    """A function that a child process calls to go on under the current span; None while traces are off."""
    return partial(_take_over, spans.headers(), export=spans.exports) if spans is not None else None


def _take_over(headers: dict[str, str], *, export: bool) -> None:
    enable_tracing(export=export)
    assert spans is not None
    spans.adopt(headers)
