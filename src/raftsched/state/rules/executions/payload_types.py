"""Gives an execution beside the schedule the content type of the payload that it runs with. From level 3 on."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2


def at_start(context: ApplyContext, job_row: bytes, cause: int, profile_key: bytes) -> bytes:
    """The profile for an occurrence that came with `profile_key`. Its job may have been updated since."""
    of_job = job_row[rows.JOB_PROFILE]
    if cause == execution_pb2.EXECUTION_CAUSE_TRIGGER:
        return retyped(context, of_job, context.catalog.profile(profile_key).message.content_type)
    if cause == execution_pb2.EXECUTION_CAUSE_BACKFILL:
        return retyped(context, profile_key, context.catalog.profile(of_job).message.content_type)
    return profile_key


def retyped(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """The key of a profile that differs from this one only in its content type."""
    if context.catalog.profile(profile_key).message.content_type == content_type:
        return profile_key
    serialized = serialized_with(context, profile_key, content_type)
    # The new profile gets no user if the occurrence is skipped.
    context.catalog.marks.user_left()
    return keys.pack_small_id(context.catalog.intern_profile(serialized, command_pb2.Profile.FromString(serialized)).id)


def serialized_with(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """An appended field replaces the earlier value, and has one encoding whatever library a replica runs."""
    stored = context.writer.get_all(context.tables.profiles, [profile_key])[0][rows.PROFILE.size :]
    return stored + command_pb2.Profile(content_type=content_type).SerializeToString()
