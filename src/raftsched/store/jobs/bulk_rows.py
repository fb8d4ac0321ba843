"""The keys of the table `bulk_actions`, which stores each bulk action's filter and progress."""

from raftsched.store import keys

# (ACTION, id u64) -> a serialized internal.v1.StoredBulkAction
ACTION = b"a"
# (COUNTED, id u64, ...); see counted_items.py
COUNTED = b"c"
# (RUNNING, id u64) -> empty; present while the action is running
RUNNING = b"r"


def action(number: int) -> bytes:
    return ACTION + keys.pack_id(number)


def counted(number: int) -> bytes:
    return COUNTED + keys.pack_id(number)


def running(number: int) -> bytes:
    return RUNNING + keys.pack_id(number)


def id_of(key: bytes) -> int:
    return keys.unpack_id(key[-keys.ID_BYTES :])


def request(request_id: str) -> bytes:
    """Returns the key, in the table `idempotency`, of the request id with which a bulk action was started.

    Its value is a hash of the request's content, then the action's id (u64).
    """
    return keys.digest_key((b"bulk", b"", b"", request_id.encode()))
