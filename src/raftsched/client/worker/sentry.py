"""Sends each dead letter to Sentry, if the application has called `sentry_sdk.init`. Nothing here imports the SDK."""

import asyncio
import linecache
import logging
import os
import sys
from collections import deque
from functools import partial
from typing import Any

from raftsched.client.async_client import Client
from raftsched.client.context import Context
from raftsched.client.errors import PermissionDenied, RaftschedError
from raftsched.client.messages.failure_reports import users_traceback
from raftsched.client.values import ExecutionState
from raftsched.client.worker.logs import dead_letter_logger
from raftsched.client.worker.stacks import Frame, Raised, TracedFailure

logger = logging.getLogger(__name__)

# In a flood of failures that may be retried, the oldest are not asked about.
_MOST_UNDECIDED = 1_000
_ASK_AGAIN_S = 0.1
_CLOSE_TIMEOUT_S = 2.0
_CONTEXT_LINES = 5
_MECHANISM = {"type": "raftsched", "handled": False}


class SentryReports:
    """Lives on the event loop.

    A lease tells the number of attempts, but not `max_elapsed` or `non_retryable_errors`. The cluster is therefore
    asked about each earlier attempt that fails, one at a time.
    """

    def __init__(self) -> None:
        self._undecided: deque[tuple[Context, BaseException]] = deque(maxlen=_MOST_UNDECIDED)
        self._asking: asyncio.Task[None] | None = None
        self._may_ask = True

    def add(self, context: Context, error: BaseException, *, is_last: bool) -> None:
        """Takes a failed attempt."""
        sdk = sys.modules.get("sentry_sdk")
        # Releases before 2.0 have no get_client.
        if sdk is None or not hasattr(sdk, "get_client") or not sdk.get_client().is_active():
            return
        if is_last:
            _capture(context, error)
        elif self._may_ask:
            self._undecided.append((context, error))
            if self._asking is None or self._asking.done():
                self._asking = asyncio.create_task(self._ask())

    async def close(self) -> None:
        if self._asking is not None:
            await asyncio.wait([self._asking], timeout=_CLOSE_TIMEOUT_S)
            self._asking.cancel()

    async def _ask(self) -> None:
        while self._undecided:
            context, error = self._undecided.popleft()
            try:
                if await _became_dead_letter(context):
                    _capture(context, error)
            except PermissionDenied as refusal:
                self._may_ask = False
                self._undecided.clear()
                logger.warning("Sentry will miss dead letters by max_elapsed and non_retryable_errors: %s", refusal)
            except RaftschedError as refusal:
                logger.debug("cannot tell whether execution %d is a dead letter: %s", context.execution_id, refusal)


async def _became_dead_letter(context: Context) -> bool:
    read = partial(Client.get_execution, execution_id=context.execution_id, linearizable=True)
    while True:
        execution = await context.location[0].require_calls().ask(read)
        if execution.token != context.token or execution.state not in (ExecutionState.LEASED, ExecutionState.RUNNING):
            return execution.state is ExecutionState.DEAD_LETTER and execution.attempt == context.attempt
        # The failure is still on its way.
        await asyncio.sleep(_ASK_AGAIN_S)


def _capture(context: Context, error: BaseException) -> None:
    sdk: Any = sys.modules["sentry_sdk"]
    try:
        _ignore_the_log()
        details = {"job": context.job_id, "execution": context.execution_id, "attempt": context.attempt}
        scope = {
            "tags": {"handler": context.handler, "queue": context.queue, "namespace": context.namespace},
            # Sentry's pages would round the ids as numbers.
            "contexts": {"raftsched": {name: str(value) for name, value in details.items()}},
        }
        if isinstance(error, TracedFailure):
            values = [_exception(raised) for raised in reversed(error.chain)]
            event: dict[str, Any] = {"level": "error", "exception": {"values": values}}
            if not error.chain[0].frames:
                # Sentry would put the timeouts of all handlers into one issue.
                event["fingerprint"] = ["{{ default }}", context.handler]
            sdk.capture_event(event, **scope)
        else:
            sdk.capture_exception((type(error), error, users_traceback(error) or error.__traceback__), **scope)
    except Exception:
        logger.exception("a dead letter could not be sent to Sentry")


def _ignore_the_log() -> None:
    """Sentry may also make an event of each ERROR record, which would be a second one."""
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
