"""Tells the log and Sentry of the attempts that fail."""

import traceback
from collections.abc import Iterable
from types import FrameType

from raftsched.client.context import Context, StopReason
from raftsched.client.messages.failure_reports import RUN_TIMEOUT_CLASS, Report
from raftsched.client.worker.logs import FailureLog
from raftsched.client.worker.sentry import SentryReports
from raftsched.client.worker.stacks import Raised, TracedFailure, users_frames


def timeout_report(timeout_ms: int) -> Report:
    return Report(f"run timeout of {timeout_ms} ms exceeded", classes=(RUN_TIMEOUT_CLASS,))


class Failures:
    """Lives on the event loop."""

    def __init__(self) -> None:
        self._log = FailureLog()
        self._sentry = SentryReports()

    def add(self, context: Context, error: BaseException, report: Report) -> None:
        """Takes a handler that did not return. A snooze or a cancelled execution never becomes a dead letter."""
        counts = not report.snooze and context.stop_reason is not StopReason.CANCELLED
        is_last = counts and (report.permanent or _has_no_attempt_left(context))
        if counts:
            self._sentry.add(context, error, is_last=is_last)
        self._log.add(context, error, report, is_last=is_last)

    def add_timeout(self, context: Context, timeout_ms: int, places: Iterable[tuple[FrameType, int]]) -> None:
        """Takes a handler that has run out of time at these places. Its stop is logged anyway."""
        report, frames, is_last = timeout_report(timeout_ms), users_frames(places), _has_no_attempt_left(context)
        stack = traceback.format_list([(frame.file, frame.line, frame.function, None) for frame in frames])
        told = report._replace(error="".join((f"{report.error}\n", *stack)).rstrip())
        error = TracedFailure(told, (Raised(RUN_TIMEOUT_CLASS, report.error, frames),))
        self._sentry.add(context, error, is_last=is_last)
        if is_last:
            self._log.add(context, error, told, is_last=True)

    async def close(self) -> None:
        self._log.close()
        await self._sentry.close()


def _has_no_attempt_left(context: Context) -> bool:
    return context.attempt >= context.max_attempts > 0
