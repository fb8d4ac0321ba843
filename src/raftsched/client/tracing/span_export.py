"""Builds an OpenTelemetry tracer provider from the OTEL_* variables, for `enable_tracing(export=True)`.

This module only chooses the exporters. OpenTelemetry's SDK reads the other variables itself.
"""

import logging
import os
from collections.abc import Iterator
from importlib.metadata import entry_points

from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter

log = logging.getLogger("raftsched.client.tracing")

# By OTLP protocol: the exporter's entry point name, and the package that provides it.
_OTLP = {
    "grpc": ("otlp_proto_grpc", "opentelemetry-exporter-otlp-proto-grpc"),
    "http/protobuf": ("otlp_proto_http", "opentelemetry-exporter-otlp-proto-http"),
}


def configured_provider() -> TracerProvider:
    """Returns the provider. An unsupported setting only logs a warning, because jobs matter more than their traces."""
    if set(_choices("OTEL_PROPAGATORS")) - {"tracecontext"}:
        log.warning("OTEL_PROPAGATORS does not apply to jobs: they carry only traceparent and tracestate")
    provider = TracerProvider()
    for exporter in _exporters():
        provider.add_span_processor(BatchSpanProcessor(exporter))
    return provider


def _exporters() -> Iterator[SpanExporter]:
    installed = entry_points(group="opentelemetry_traces_exporter")
    for choice in _choices("OTEL_TRACES_EXPORTER") or ["otlp"]:
        if choice == "none":
            continue
        variable, name, package = "OTEL_TRACES_EXPORTER", choice, "the package of that exporter"
        if choice == "otlp":
            variable = "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"
            variable = variable if _choices(variable) else "OTEL_EXPORTER_OTLP_PROTOCOL"
            choice = ",".join(_choices(variable)) or "grpc"
            if choice not in _OTLP:
                log.warning(
                    "%s=%s is not supported, so no spans go there; use %s", variable, choice, " or ".join(_OTLP)
                )
                continue
            name, package = _OTLP[choice]
        if name in installed.names:
            yield installed[name].load()()
        else:
            log.warning("%s=%s has no exporter here, so no spans go there; install %s", variable, choice, package)


def _choices(variable: str) -> list[str]:
    return list(dict.fromkeys(os.environ.get(variable, "").lower().replace(",", " ").split()))
