"""Turns OpenTelemetry tracing on for this process. OpenTelemetry is not imported until then."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from raftsched.common.installation import needing_extra

if TYPE_CHECKING:
    from raftsched.client.tracing.otel_spans import Spans

# None while tracing is off.
spans: "Spans | None" = None


def enable_tracing(*, export: bool = False) -> None:
    """Traces the mutating calls of all clients, and every attempt of all workers, in this process.

    Spans go to the global tracer provider. With `export`, a process without a provider gets one that is configured by
    the OTEL_* variables, and exports over OTLP/gRPC by default. An unsupported setting is logged as a warning.

    Raises ImportError unless raftsched is installed with its `otel` extra.
    """
    global spans
    with needing_extra("tracing", "otel"):
        from raftsched.client.tracing.otel_spans import Spans

        spans = Spans(exports=export)


def trace_headers() -> dict[str, str]:
    """Returns `traceparent` and `tracestate` of the current span; empty if there is no span or tracing is off."""
    return spans.headers() if spans is not None else {}


def hand_over() -> Callable[[], None] | None:
    """Returns a picklable function with which a child process joins the current span; None while tracing is off."""
    return partial(_join_trace, spans.headers(), export=spans.exports) if spans is not None else None


def _join_trace(headers: dict[str, str], *, export: bool) -> None:
    enable_tracing(export=export)
    assert spans is not None
    spans.adopt(headers)
