"""Gives each attempt its own scopes in Sentry, and sends each dead letter to Sentry with the data of those scopes.

It applies if the application has called `sentry_sdk.init`, and never imports Sentry's SDK.

The data is lost if a handler's process is killed or crashes. The event for a run timeout shows where the handler was,
unless it ran in a child process.
"""

import linecache
import logging
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, ParamSpec, TypeVar

from raftsched.client.context import Context
from raftsched.client.messages.failure_reports import FinalFailure, user_traceback
from raftsched.client.worker.logs import dead_letter_logger
from raftsched.client.worker.stacks import Frame, Raised, TracedFailure
from raftsched.common import masking

logger = logging.getLogger(__name__)

P = ParamSpec("P")
T = TypeVar("T")

_CONTEXT_LINES = 5
_MECHANISM = {"type": "raftsched", "handled": False}
# The keys of an event that a handler's process passes to the worker. The values of `_MERGED_KEYS` are dictionaries, and
# are merged with the worker's. Those of `_REPLACED_KEYS` replace the worker's.
_MERGED_KEYS = ("tags", "contexts", "extra")
_REPLACED_KEYS = ("user", "fingerprint", "breadcrumbs")


def is_active() -> bool:
    return (sdk := _imported_sdk()) is not None and bool(sdk.get_client().is_active())


@contextmanager
def attempt_scopes(context: Context) -> Iterator[None]:
    """Makes the attempt's scopes current within the block. Does nothing unless Sentry's SDK is imported.

    The first use forks the worker's scopes, so the attempt starts with what the application set at startup. Later uses
    get the same scopes, because a dead letter may be confirmed long after its handler has ended.
    """
    if (sdk := _imported_sdk()) is None:
        yield
        return
    if context.sentry_scopes is None:
        context.sentry_scopes = sdk.Scope.get_isolation_scope().fork(), sdk.Scope.get_current_scope().fork()
        for scope in context.sentry_scopes:
            # The worker's breadcrumbs are dropped, because they include its log records about other jobs.
            scope.clear_breadcrumbs()
        context.sentry_scopes[0].set_new_propagation_context()
    with _using(sdk, *context.sentry_scopes):
        yield


def in_current_scopes(function: Callable[P, T]) -> Callable[P, T]:
    """Binds a function to the caller's scopes, for a pooled thread to call. Requires that Sentry is active.

    Sentry gives a thread the scopes of the code that started it, which may have been another attempt.
    """
    sdk = _imported_sdk()
    scopes = sdk.Scope.get_isolation_scope(), sdk.Scope.get_current_scope()

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        with _using(sdk, *scopes):
            return function(*args, **kwargs)

    return call


def export_data(context: Context) -> dict[str, Any]:
    """Returns what an attempt in a handler's process has given to Sentry, as plain values for `import_data`.

    Errors are logged, not raised.
    """
    if context.sentry_scopes is None:
        return {}
    try:
        with attempt_scopes(context):
            merged = context.sentry_scopes[0].fork()
            merged.update_from_scope(context.sentry_scopes[1])
            event = merged.apply_to_event({}, {}) or {}
        if not event.get("breadcrumbs", {}).get("values"):
            # A process that has not called `sentry_sdk.init` records no breadcrumbs. The worker has made some from the
            # process's log records.
            event.pop("breadcrumbs", None)
        wanted = {key: event[key] for key in (*_MERGED_KEYS, *_REPLACED_KEYS) if key in event}
        return dict(_imported_sdk().serializer.serialize(wanted))
    except Exception:
        logger.exception("an attempt's data could not be read from Sentry's scopes")
        return {}


def import_data(context: Context, data: dict[str, Any]) -> None:
    """Adds the result of `export_data` to the events that the worker sends for the attempt."""

    def add_data(event: dict[str, Any], _hint: object) -> dict[str, Any]:
        return event | data | {key: event.get(key, {}) | data.get(key, {}) for key in _MERGED_KEYS}

    if data and context.sentry_scopes is not None:
        context.sentry_scopes[0].add_event_processor(add_data)


def capture(context: Context, error: BaseException) -> None:
    """Sends the Sentry event for a dead letter, with secrets masked. Errors in sending are logged, not raised."""
    try:
        _ignore_the_log()
        with attempt_scopes(context), _imported_sdk().new_scope() as scope:
            # This processor runs last, so it also sees what `import_data` and the application's processors add.
            scope.add_event_processor(_mask_event)
            _send_event(context, error)
    except Exception:
        logger.exception("a dead letter could not be sent to Sentry")


def _imported_sdk() -> Any:
    """Returns the module `sentry_sdk`, or None if it is not imported or is older than 2.0."""
    sdk = sys.modules.get("sentry_sdk")
    return sdk if hasattr(sdk, "get_client") else None


@contextmanager
def _using(sdk: Any, isolation_scope: object, current_scope: object) -> Iterator[None]:
    with sdk.scope.use_isolation_scope(isolation_scope), sdk.scope.use_scope(current_scope):
        yield


def _send_event(context: Context, error: BaseException) -> None:
    error = error.error if isinstance(error, FinalFailure) else error
    sdk = _imported_sdk()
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


def _mask_event(event: dict[str, Any], _hint: object) -> Any:
    """Serializes the event first, because the repr of any object in it may show a secret.

    Strings keep their length here. Sentry truncates them afterwards, when a cut can no longer split a secret.
    """
    sdk = _imported_sdk()
    options = {name: sdk.get_client().options.get(name) for name in ("custom_repr", "max_request_body_size")}
    return _masked(sdk.serializer.serialize(event, max_value_length=sys.maxsize, **options))


def _masked(value: Any) -> Any:
    if isinstance(value, dict):
        return {_masked(key): _masked(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_masked(item) for item in value]
    return masking.mask(value) if isinstance(value, str) else value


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
