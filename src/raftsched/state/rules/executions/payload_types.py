"""Chooses the profile (the interned job settings) with which a triggered or backfilled occurrence starts.

Such an occurrence may wait in the overlap queue while its job is updated. It then starts with the job's current
settings, except that a trigger keeps the content type of its payload, and a backfill keeps its priority.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2

# The protobuf library would omit a priority of 0, so the field is encoded by hand: this tag, then one byte.
_PRIORITY_TAG = command_pb2.Profile.PRIORITY_FIELD_NUMBER << 3


def at_start(context: ApplyContext, job_row: bytes, cause: int, profile_key: bytes) -> bytes:
    """Returns the profile key for an occurrence that starts now, and was requested with `profile_key`."""
    of_job = job_row[rows.JOB_PROFILE]
    if cause == execution_pb2.EXECUTION_CAUSE_TRIGGER:
        return retyped(context, of_job, context.catalog.profile(profile_key).message.content_type)
    if cause == execution_pb2.EXECUTION_CAUSE_BACKFILL:
        return _of_backfill(context, of_job, profile_key)
    return profile_key


def _of_backfill(context: ApplyContext, of_job: bytes, profile_key: bytes) -> bytes:
    """Returns the key of a profile with the job's current settings and the backfill's priority."""
    own = context.catalog.profile(profile_key).message
    serialized = _stored(context, of_job) + bytes((_PRIORITY_TAG, own.priority))
    return profile_key if command_pb2.Profile.FromString(serialized) == own else _interned(context, serialized)


def retyped(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """Returns the key of a profile that equals the given profile except for its content type."""
    if context.catalog.profile(profile_key).message.content_type == content_type:
        return profile_key
    return _interned(context, serialized_with(context, profile_key, content_type))


def _interned(context: ApplyContext, serialized: bytes) -> bytes:
    # This stores a profile for one occurrence. If that occurrence is skipped, no row will refer to the profile, so the
    # sweep that deletes unused profiles is requested.
    context.catalog.marks.note_reference_dropped()
    return keys.pack_small_id(context.catalog.intern_profile(serialized).id)


def serialized_with(context: ApplyContext, profile_key: bytes, content_type: str) -> bytes:
    """Returns the serialized profile with another content type.

    The field is appended, which overrides the earlier value. Serializing the whole message again could give different
    bytes on replicas with different protobuf versions.
    """
    return _stored(context, profile_key) + command_pb2.Profile(content_type=content_type).SerializeToString()


def _stored(context: ApplyContext, profile_key: bytes) -> bytes:
    return context.catalog.profile(profile_key).serialized
