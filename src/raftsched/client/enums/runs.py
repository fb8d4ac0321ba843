# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class RunOutcome(StrEnum):
    """The state of a run: a value of ExecutionState, or SKIPPED.
    """

    __module__ = "raftsched.client.types.runs"

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    LEASED = "LEASED"
    RUNNING = "RUNNING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    SNOOZED = "SNOOZED"
    SKIPPED = "SKIPPED"
