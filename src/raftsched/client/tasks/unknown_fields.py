"""Leaves a job whose payload has an unknown field to a worker with newer code: rule W65."""

from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate

_CLASS = "raftsched.UnknownField"
_SNOOZE_MS = 5_000


class UnknownField(ReportedFailure):
    """A job's payload has a parameter or a field that this version of its task lacks."""

    def __init__(self, message: str) -> None:
        super().__init__(Report(truncate(message), False, (_CLASS,), _SNOOZE_MS, snooze=True))
