"""The OTEL_* variables choose the span exporters, and unsupported values log a warning."""

import pytest

from raftsched.client.tracing import span_export

GRPC, CONSOLE = "OTLPSpanExporter", "ConsoleSpanExporter"


@pytest.mark.parametrize(
    ("variables", "exporters", "warning"),
    [
        ({}, [GRPC], ""),
        ({"TRACES_EXPORTER": "none"}, [], ""),
        ({"TRACES_EXPORTER": "Console, otlp"}, [CONSOLE, GRPC], ""),
        ({"TRACES_EXPORTER": "pigeon,console"}, [CONSOLE], "OTEL_TRACES_EXPORTER=pigeon"),
        ({"EXPORTER_OTLP_PROTOCOL": "http/protobuf"}, [], "install opentelemetry-exporter-otlp-proto-http"),
        ({"EXPORTER_OTLP_PROTOCOL": "http/json"}, [], "OTEL_EXPORTER_OTLP_PROTOCOL=http/json is not supported"),
        ({"EXPORTER_OTLP_PROTOCOL": "http/json", "EXPORTER_OTLP_TRACES_PROTOCOL": "grpc"}, [GRPC], ""),
        ({"TRACES_EXPORTER": "none", "PROPAGATORS": "b3"}, [], "OTEL_PROPAGATORS does not apply"),
    ],
)
def test_a_variable_takes_effect_or_is_named_in_a_warning(
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    variables: dict[str, str],
    exporters: list[str],
    warning: str,
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(f"OTEL_{name}", value)
    chosen, processor = [], span_export.BatchSpanProcessor
    monkeypatch.setattr(span_export, "BatchSpanProcessor", lambda one: chosen.append(one) or processor(one))
    span_export.configured_provider().shutdown()
    assert [type(one).__name__ for one in chosen] == exporters
    assert warning in caplog.text if warning else not caplog.text
