# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class JournalEntryType(StrEnum):
    """The call of a handler that a journal entry records.

    * CANCEL: The handler has cancelled the children of a spawn.
    * PATCH: The handler has taken the new branch of a change to its code.
    * CLEANUP: The handler has named a cleanup, or has withdrawn one.
    """

    __module__ = "raftsched.client.types.journals"

    UNSPECIFIED = "UNSPECIFIED"
    STEP = "STEP"
    SPAWN = "SPAWN"
    WAIT = "WAIT"
    CANCEL = "CANCEL"
    PATCH = "PATCH"
    CLEANUP = "CLEANUP"


class JournalOutcome(StrEnum):
    """How the call in a journal entry has ended.

    * PENDING: A step or a wait has begun, and has no outcome. A step stays so if its worker dies.
    * FAILED: A step has raised an error, or a wait has ended with a newly failed child.
    * RESULT_LOST: A step has taken effect, but its result could not be stored. A replay must forget it.
    """

    __module__ = "raftsched.client.types.journals"

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    DONE = "DONE"
    FAILED = "FAILED"
    TIMED_OUT = "TIMED_OUT"
    RESULT_LOST = "RESULT_LOST"
