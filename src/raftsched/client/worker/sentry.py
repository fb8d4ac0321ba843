"""Sends each dead letter to Sentry, if the application has called `sentry_sdk.init`. It never imports Sentry's SDK."""

import linecache
import logging
import os
import sys
from typing import Any

from raftsched.client.context import Context
from raftsched.client.messages.failure_reports import user_traceback
from raftsched.client.worker.logs import dead_letter_logger
from raftsched.client.worker.stacks import Frame, Raised, TracedFailure

logger = logging.getLogger(__name__)

_CONTEXT_LINES = 5
_MECHANISM = {"type": "raftsched", "handled": False}


def is_active() -> bool:
    sdk = sys.modules.get("sentry_sdk")
    # sentry-sdk before 2.0 has no get_client.
    return sdk is not None and hasattr(sdk, "get_client") and bool(sdk.get_client().is_active())


def capture(context: Context, error: BaseException) -> None:
    """Sends the Sentry event for a dead letter. Errors in sending are logged, not raised."""
    sdk: Any = sys.modules["sentry_sdk"]
    try:
        _ignore_the_log()
        details = {"job": context.job_id, "execution": context.execution_id, "attempt": context.attempt}
        scope = {
            "tags": {"handler": context.handler, "queue": context.queue, "namespace": context.namespace},
            # The ids are sent as strings, because Sentry's UI rounds large numbers.
            "contexts": {"raftsched": {name: str(value) for name, value in details.items()}},
        }
        if isinstance(error, TracedFailure):
            values = [_exception(raised) for raised in reversed(error.chain)]
            event: dict[str, Any] = {"level": "error", "exception": {"values": values}}
            if not error.chain[0].frames:
                # A run timeout without a stack gives Sentry nothing to group by, so it would put all handlers into one
                # issue.
                event["fingerprint"] = ["{{ default }}", context.handler]
            sdk.capture_event(event, **scope)
        else:
            sdk.capture_exception((type(error), error, user_traceback(error) or error.__traceback__), **scope)
    except Exception:
        logger.exception("a dead letter could not be sent to Sentry")


def _ignore_the_log() -> None:
    """Stops Sentry's logging integration from sending a second event for the dead letter's ERROR record."""
    if (integration := sys.modules.get("sentry_sdk.integrations.logging")) is not None:
        getattr(integration, "ignore_logger_for_events", integration.ignore_logger)(dead_letter_logger.name)


def _exception(raised: Raised) -> dict[str, Any]:
    """See https://develop.sentry.dev/sdk/data-model/event-payloads/exception/."""
    module, _, kind = raised.kind.rpartition(".")
    exception = {"type": kind, "module": module or None, "value": raised.message, "mechanism": {**_MECHANISM}}
    return exception | ({"stacktrace": {"frames": [*map(_frame, raised.frames)]}} if raised.frames else {})


def _frame(frame: Frame) -> dict[str, Any]:
    lines, at = [line.rstrip() for line in linecache.getlines(frame.file)], max(frame.line - 1, 0)
    return {
        "module": frame.module,
        "filename": os.path.basename(frame.file),
        "abs_path": frame.file,
        "function": frame.function,
        "lineno": frame.line,
        "pre_context": lines[max(at - _CONTEXT_LINES, 0) : at],
        "context_line": lines[at] if at < len(lines) else None,
        "post_context": lines[at + 1 : at + 1 + _CONTEXT_LINES],
    }
