"""Leaves a job whose payload has an unknown field to a worker with newer code, for an hour: rule W65."""

from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate

UNKNOWN_FIELD_CLASS = "raftsched.UnknownField"
_LONGEST_WAIT_MS = 3_600_000
_SHORTEST_SNOOZE_MS, _LONGEST_SNOOZE_MS = 5_000, 60_000


class UnknownField(ReportedFailure):
    """A job's payload has a parameter or a field that this version of its task lacks."""

    def __init__(self, message: str) -> None:
        super().__init__(Report(truncate(message), False, (UNKNOWN_FIELD_CLASS,), _SHORTEST_SNOOZE_MS, snooze=True))


def after_waiting(report: Report, waited_ms: int) -> Report:
    """Returns the report of an UnknownField for an execution that has been due for this long."""
    if waited_ms < _LONGEST_WAIT_MS:
        return report._replace(retry_after_ms=min(max(waited_ms // 10, _SHORTEST_SNOOZE_MS), _LONGEST_SNOOZE_MS))
    error = truncate(f"{report.error} (the job has been due for over an hour)")
    return Report(error, permanent=True, classes=report.classes)
