"""The rows of profiles. A profile is a job's shared *settings*, its tenant and its concurrency key.

A *narrow* row has only the interned ids of these three parts. Rows that earlier releases wrote may be *whole*, each
with its own copy of the settings. Whole rows are not migrated, and stay in use until the sweep removes them.
"""

# Profiles share their settings. The tenant and the concurrency key are part of a profile, so that an execution needs
# only one 4-byte id. There may then be a profile for each customer, so its row only refers to the settings.

import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from raftsched.internal.v1.batch_parts_pb2 import ProfileParts
from raftsched.model.errors import StoreCorrupt
from raftsched.store import keys
from raftsched.store.environment import Reader, Reads

# profiles: profile -> concurrency key u32 (0: no key), tenant u32, settings u32
# profile_ids: that row -> profile
# The concurrency key comes first because new keys get ascending ids, so their rows in `profile_ids` share pages.
NARROW = struct.Struct(">III")
_SETTINGS_ID = slice(8, 12)
# interned: (keys.SETTINGS + 128, settings u32) -> namespace u32, queue u32, handler u32, serialized internal.v1.Profile
#   without tenant and concurrency key
SETTINGS = struct.Struct(">III")
# profiles: profile -> namespace u32, queue u32, tenant u32, handler u32, concurrency key u32, serialized Profile
# profile_ids: keys.content of the serialized Profile -> profile
WHOLE = struct.Struct(">IIIII")
# The kinds of the ids that `references` returns.
REFERENCE_KINDS = (keys.NAMESPACE, keys.QUEUE, keys.TENANT, keys.HANDLER, keys.CONCURRENCY_KEY, keys.SETTINGS)


class StoredProfile(NamedTuple):
    """The content of a row of either form."""

    settings_row: bytes
    tenant: int
    concurrency_key: int
    # The complete internal.v1.Profile. These bytes are equal on all replicas.
    serialized: bytes


# A command splits its profiles to validate them, and again to intern them. The cache holds those of the largest batch.
@lru_cache(maxsize=32_768)
def split(serialized: bytes) -> tuple[bytes, bytes, bytes]:
    """Returns the serialized settings, the tenant and the concurrency key of a Profile message. Raises DecodeError."""
    parts = ProfileParts.FromString(serialized)
    tenant, concurrency_key = parts.tenant, parts.concurrency_key
    parts.tenant = parts.concurrency_key = ""
    return parts.SerializeToString(), tenant.encode(), concurrency_key.encode()


def is_narrow(row: bytes) -> bool:
    return len(row) == NARROW.size


def id_key(row: bytes) -> bytes:
    """Returns the profile's key in `profile_ids`."""
    return row if is_narrow(row) else keys.content(row[WHOLE.size :])


def read(reader: Reader, profile_key: bytes) -> StoredProfile:
    """Returns the content of a profile. Raises StoreCorrupt if there is no such profile."""
    row = reader.get(reader.tables.profiles, profile_key)
    if row is None:
        raise StoreCorrupt(f"profile {keys.unpack_small_id(profile_key)} is missing")
    return resolve(reader, row)


def resolve(reader: Reader, row: bytes) -> StoredProfile:
    """Returns the content of a row, with the interned values to which a narrow row refers."""
    if not is_narrow(row):
        namespace, queue, tenant, handler, concurrency_key = WHOLE.unpack_from(row)
        serialized = row[WHOLE.size :]
        settings_row = SETTINGS.pack(namespace, queue, handler) + split(serialized)[0]
        return StoredProfile(settings_row, tenant, concurrency_key, serialized)
    concurrency_key, tenant, settings = NARROW.unpack(row)
    settings_row = interned_value(reader, keys.SETTINGS, settings)
    serialized = settings_row[SETTINGS.size :] + _tenant_field(interned_value(reader, keys.TENANT, tenant))
    if concurrency_key:
        _, _, text = interned_value(reader, keys.CONCURRENCY_KEY, concurrency_key).partition(b"\0")
        serialized += ProfileParts(concurrency_key=text.decode()).SerializeToString()
    return StoredProfile(settings_row, tenant, concurrency_key, serialized)


def references(reader: Reader, row: bytes) -> tuple[int, ...]:
    """Returns the id of each of the REFERENCE_KINDS that the profile needs, or 0 where it needs none."""
    if not is_narrow(row):
        return *WHOLE.unpack_from(row), 0
    concurrency_key, tenant, settings = NARROW.unpack(row)
    namespace, queue, handler = SETTINGS.unpack_from(interned_value(reader, keys.SETTINGS, settings))
    return namespace, queue, tenant, handler, concurrency_key, settings


def settings_of(reads: Reads, profile_keys: Sequence[bytes]) -> list[bytes]:
    """Returns each profile's settings: their interned row, or else the whole row. Raises StoreCorrupt."""
    found = reads.get_many(reads.tables.profiles, profile_keys)
    if len(found) < len(profile_keys):
        raise StoreCorrupt(f"{len(profile_keys) - len(found)} profiles are missing")
    # Many narrow rows share their settings, which are read only once.
    parts = [row[_SETTINGS_ID] if len(row) == NARROW.size else row for _, row in found]
    ids = [part for part in dict.fromkeys(parts) if len(part) < NARROW.size]
    interned = {one: interned_value(reads, keys.SETTINGS, keys.unpack_small_id(one)) for one in ids}
    return [*map(interned.get, parts, parts)]


def queues_of(reads: Reads, profile_keys: Sequence[bytes]) -> list[int]:
    """Returns the id of each profile's queue. Raises StoreCorrupt if a profile is missing."""
    # Both forms of settings begin with the ids of the namespace and the queue.
    return [SETTINGS.unpack_from(settings)[1] for settings in settings_of(reads, profile_keys)]


def interned_value(reader: Reader, kind: int, number: int) -> bytes:
    value = reader.get(reader.tables.interned, keys.interned_text(kind, number))
    if value is None:
        raise StoreCorrupt(f"the interned value {number} of kind {kind} is missing")
    return value


@lru_cache(maxsize=4_096)
def _tenant_field(tenant: bytes) -> bytes:
    return ProfileParts(tenant=tenant.decode()).SerializeToString()
