"""Gives an execution beside the schedule the settings that suit the payload that it runs with. From level 3 on."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2

# The library would leave a priority of 0 out, so this field is written by hand: its tag, then one byte.
_PRIORITY_TAG = command_pb2.Profile.PRIORITY_FIELD_NUMBER << 3


def at_start(context: ApplyContext, job_row: bytes, cause: int, profile_key: bytes) -> bytes:
    """The profile for an occurrence that came with `profile_key`. Its job may have been updated since."""
    of_job = job_row[rows.JOB_PROFILE]
    if cause == execution_pb2.EXECUTION_CAUSE_TRIGGER:
        return retyped(context, of_job, context.catalog.profile(profile_key).message.content_type)
    if cause == execution_pb2.EXECUTION_CAUSE_BACKFILL:
        return _of_backfill(context, of_job, profile_key)
    return profile_key


def _of_backfill(context: ApplyContext, of_job: bytes, profile_key: bytes) -> bytes:
    """The job's present settings with the backfill's priority."""
    own = context.catalog.profile(profile_key).message
    serialized = _stored(context, of_job) + bytes((_PRIORITY_TAG, own.priority))
    return profile_key if command_pb2.Profile.FromString(serialized) == own else _interned(context, serialized)


def retyped(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """The key of a profile that differs from this one only in its content type."""
    if context.catalog.profile(profile_key).message.content_type == content_type:
        return profile_key
    return _interned(context, serialized_with(context, profile_key, content_type))


def _interned(context: ApplyContext, serialized: bytes) -> bytes:
    # The new profile gets no user if the occurrence is skipped.
    context.catalog.marks.note_reference_dropped()
    return keys.pack_small_id(context.catalog.intern_profile(serialized).id)


def serialized_with(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """An appended field replaces the earlier value, and has one encoding whatever library a replica runs."""
    return _stored(context, profile_key) + command_pb2.Profile(content_type=content_type).SerializeToString()


def _stored(context: ApplyContext, profile_key: bytes) -> bytes:
    return context.writer.get_all(context.tables.profiles, [profile_key])[0][rows.PROFILE.size :]
