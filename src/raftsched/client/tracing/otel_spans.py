"""Creates the OpenTelemetry spans of calls and attempts. `enable_tracing` imports this module."""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager

from opentelemetry import context as otel_context
from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from raftsched.client.messages.failure_reports import report_of
from raftsched.v1 import worker_pb2

_W3C = TraceContextTextMapPropagator()


class Spans:
    """Creates spans. With `exports`, it installs a tracer provider unless the application already has one."""

    def __init__(self, *, exports: bool) -> None:
        self.exports = exports
        if exports and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
            # The import is lazy, so that an application with its own provider needs only OpenTelemetry's API package.
            from raftsched.client.tracing.span_export import configured_provider

            trace.set_tracer_provider(configured_provider())
        self._tracer = trace.get_tracer("raftsched")

    def headers(self) -> dict[str, str]:
        headers: dict[str, str] = {}
        _W3C.inject(headers)
        return headers

    def adopt(self, headers: Mapping[str, str]) -> None:
        """Continues another process's trace: the span that these headers identify becomes the current span."""
        otel_context.attach(_W3C.extract(headers))

    def call(self, request: object) -> AbstractContextManager[object]:
        """Returns the span of a mutating call, which covers all its retries."""
        return self._tracer.start_as_current_span(
            type(request).__name__.removesuffix("Request"),
            kind=trace.SpanKind.PRODUCER,
            attributes={"messaging.system": "raftsched", "messaging.operation.type": "send"},
        )

    @contextmanager
    def attempt(self, batch: worker_pb2.LeaseBatch) -> Iterator[None]:
        """Opens the span of one attempt. `batch` contains only that attempt's execution."""
        origin = batch.traces[0] if batch.traces else worker_pb2.TraceContext()
        caller = _W3C.extract({"traceparent": origin.traceparent, "tracestate": origin.tracestate})
        with self._tracer.start_as_current_span(
            f"run {batch.kinds[0].handler}",
            context=otel_context.Context() if origin.is_link else caller,
            kind=trace.SpanKind.CONSUMER,
            attributes=_attributes(batch),
            links=[trace.Link(trace.get_current_span(caller).get_span_context())] if origin.is_link else [],
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            try:
                yield
            except BaseException as error:
                _record(span, error)
                raise


def _attributes(batch: worker_pb2.LeaseBatch) -> dict[str, str | int]:
    settings = batch.kinds[0]
    return {
        "messaging.system": "raftsched",
        "messaging.operation.type": "process",
        "messaging.destination.name": settings.queue,
        "messaging.message.id": str(batch.execution_ids[0]),
        "raftsched.namespace": settings.namespace,
        "raftsched.job_id": str(batch.job_ids[0]),
        "raftsched.attempt": batch.attempts[0] if batch.attempts else 1,
        "raftsched.token": str(batch.token),
    }


def _record(span: trace.Span, error: BaseException) -> None:
    """Records the failure on the span.

    The error's class, message and traceback are taken from the report that the cluster gets. That report describes the
    original exception even if the handler ran in a child process.
    """
    report = report_of(error)
    if report.snooze:
        span.add_event("snoozed", {"raftsched.delay_ms": report.retry_after_ms})
        return
    name, message = next(iter(report.classes), type(error).__name__), report.error.partition("\n")[0]
    span.set_attribute("error.type", name)
    span.set_status(trace.StatusCode.ERROR, message)
    span.add_event(
        "exception", {"exception.type": name, "exception.message": message, "exception.stacktrace": report.error}
    )
