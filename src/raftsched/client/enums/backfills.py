# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class BackfillState(StrEnum):
    """The state of a backfill.

    * DONE: The backfill has fired all its executions. They may still be running.
    """

    __module__ = "raftsched.client.types.backfills"

    UNSPECIFIED = "UNSPECIFIED"
    RUNNING = "RUNNING"
    DONE = "DONE"
    CANCELLED = "CANCELLED"
