# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class ResourceKind(StrEnum):
    """The type of a named resource.
    """

    __module__ = "raftsched.client.types.ensured"

    UNSPECIFIED = "UNSPECIFIED"
    JOB = "JOB"
    WORKFLOW = "WORKFLOW"
    CALENDAR = "CALENDAR"
    LIMIT = "LIMIT"


class EnsureOutcome(StrEnum):
    """The effect of applying or ensuring a resource.

    * UNCHANGED: The resource already matched the spec.
    * CREATED: The resource did not exist.
    * UPDATED: The resource keeps its id and history.
    * REPLACED: The job or workflow was replaced: a successor with a new id has taken over the name.
    * REVIVED: A job or workflow with a new id has taken the name of a cancelled one.
    * ALREADY_RAN: The job or workflow has already run, and was not changed.
    * PRUNED: The resource was removed, because the application no longer lists it.
    * IN_USE: The calendar was not pruned, because a job outside the request uses it. A dry run reports PRUNED.
    """

    __module__ = "raftsched.client.types.ensured"

    UNSPECIFIED = "UNSPECIFIED"
    UNCHANGED = "UNCHANGED"
    CREATED = "CREATED"
    UPDATED = "UPDATED"
    REPLACED = "REPLACED"
    REVIVED = "REVIVED"
    ALREADY_RAN = "ALREADY_RAN"
    PRUNED = "PRUNED"
    IN_USE = "IN_USE"
