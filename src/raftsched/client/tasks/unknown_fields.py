"""Leaves a job to a worker with newer code, if a value has a field or a choice that this code lacks: rule W65.

A *choice* is a member of an enum, the value of a Literal, or the tag of a union's member.
"""

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate

_CLASS = "raftsched.UnknownField"
_SNOOZE_MS = 5_000


class UnknownPart(InvalidField):
    """A result has a field or a choice that this version of its type refuses."""


class UnknownField(ReportedFailure):
    """A job needs a parameter, a field or a choice that this version of its task lacks."""

    def __init__(self, message: str) -> None:
        super().__init__(Report(truncate(message), False, (_CLASS,), _SNOOZE_MS, snooze=True))
