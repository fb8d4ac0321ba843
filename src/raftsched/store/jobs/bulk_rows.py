"""Keys of the table `bulk_actions`, which is used from level 2 on."""

from raftsched.store import keys

# Followed by the id u64 -> a serialized internal.v1.StoredBulkAction.
ACTION = b"a"
# Followed by the id u64 -> empty, while the action runs.
RUNNING = b"r"


def action(number: int) -> bytes:
    return ACTION + keys.pack_id(number)


def running(number: int) -> bytes:
    return RUNNING + keys.pack_id(number)


def id_of(key: bytes) -> int:
    return keys.unpack_id(key[-keys.ID_BYTES :])


def request(request_id: str) -> bytes:
    """A key of the table `idempotency` -> the request's fingerprint, then the action's id u64."""
    return keys.digest_key((b"bulk", b"", b"", request_id.encode()))
