"""Reports failed attempts to the worker's log and to Sentry. The runner pool calls it after each failure or timeout."""

import traceback
from collections.abc import Iterable
from functools import partial
from types import FrameType

from raftsched.client.context import Context, StopReason
from raftsched.client.messages.failure_reports import RUN_TIMEOUT_CLASS, WAITING_CLASS, Report, report_of
from raftsched.client.worker import sentry
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.logs import FailureLog, is_lease_over
from raftsched.client.worker.stacks import Raised, TracedFailure, user_frames

_SHUTDOWN_CLASS = "raftsched.Shutdown"
OUTCOME_UNKNOWN_CLASS = "raftsched.OutcomeUnknown"
# The snooze that releases the lease of a handler that was stopped because its session lapsed.
LAPSE_REPORT = Report(
    "the worker had no contact with the cluster", classes=(_SHUTDOWN_CLASS,), retry_after_ms=1, snooze=True
)


def timeout_report(timeout_ms: int) -> Report:
    return Report(f"run timeout of {timeout_ms} ms exceeded", classes=(RUN_TIMEOUT_CLASS,))


def outage_report(grace_ms: int) -> Report:
    """Returns the failure of a run that starts at most once, and was stopped at the end of its grace time."""
    cause = f"the worker had no contact with the cluster for the grace time of {grace_ms} ms"
    return Report(f"outcome unknown: {cause}, and stopped the handler", True, (OUTCOME_UNKNOWN_CLASS,))


def shutdown_report(error: BaseException | None) -> Report:
    """Returns the snooze that releases the lease of a handler that was stopped at the end of the grace period.

    `error` is what the handler has raised since, if anything. It matters only if it is the handler's own snooze.
    """
    if error is not None and (own := report_of(error)).snooze:
        return while_draining(own)
    return Report("the worker was shut down", classes=(_SHUTDOWN_CLASS,), retry_after_ms=1, snooze=True)


def while_draining(report: Report) -> Report:
    """Marks a snooze without a delay as an orderly release, after which the attempt may continue past `max_elapsed`."""
    is_release = report.snooze and report.retry_after_ms == 1 and WAITING_CLASS not in report.classes
    return report._replace(classes=(_SHUTDOWN_CLASS,)) if is_release else report


class FailureReporter:
    """Logs failed attempts, and passes dead letters to Sentry. Only the event loop uses it."""

    def __init__(self) -> None:
        self._log = FailureLog()

    def add(self, block: HeldLeaseBlock, context: Context, error: BaseException, report: Report) -> None:
        """Reports a handler that raised.

        If the attempt was the execution's last, the failure is logged as an error and sent to Sentry immediately. It
        was the last if the failure is permanent or no attempt is left. A snooze, LeaseOver, or an exception after a
        requested cancellation, never counts as a last attempt.
        """
        counts = not (report.snooze or is_lease_over(report)) and context.stop_reason is not StopReason.CANCELLED
        is_last = counts and (report.permanent or _has_no_attempt_left(context))
        if WAITING_CLASS not in report.classes:
            _notify_sentry(block, context, error, is_last=is_last)
        self._log.add(context, error, report, is_last=is_last)

    def add_timeout(
        self, block: HeldLeaseBlock, context: Context, stack_frames: Iterable[tuple[FrameType, int]]
    ) -> None:
        """Reports an attempt that exceeded its run timeout. It is logged here only if no attempt is left.

        `stack_frames` holds the handler's frames and line numbers at the timeout. It is empty if the handler never
        started, or ran in a process.
        """
        timeout_ms = block.settings_of(context.location[1]).run_timeout_ms
        report, frames, is_last = timeout_report(timeout_ms), user_frames(stack_frames), _has_no_attempt_left(context)
        stack = traceback.format_list([(frame.file, frame.line, frame.function, None) for frame in frames])
        detailed = report._replace(error="".join((f"{report.error}\n", *stack)).rstrip())
        error = TracedFailure(detailed, (Raised(RUN_TIMEOUT_CLASS, report.error, frames),))
        _notify_sentry(block, context, error, is_last=is_last)
        if is_last:
            self._log.add(context, error, detailed, is_last=True)

    def close(self) -> None:
        self._log.close()


def _notify_sentry(block: HeldLeaseBlock, context: Context, error: BaseException, *, is_last: bool) -> None:
    """Sends the error to Sentry if the failure makes the execution a dead letter.

    With `is_last`, the worker knows that no retry follows, and sends the error now. Otherwise the retry policy's
    `max_elapsed` or `non_retryable_errors` may still end the execution, and only the cluster knows these. The error is
    then sent only if the cluster confirms the failure as a dead letter.
    """
    if not sentry.is_active():
        return
    if is_last:
        sentry.capture(context, error)
    else:
        block.ack_buffer.watch(block, context.execution_id, partial(sentry.capture, context, error))


def _has_no_attempt_left(context: Context) -> bool:
    return context.attempt >= context.max_attempts > 0
