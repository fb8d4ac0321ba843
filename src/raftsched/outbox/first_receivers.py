"""Remembers the job that has got an addressed row, so that a repeat of the row's transaction goes to the same job.

The cluster recognizes a repeated signal only for the same job. But by the time of the repeat, the row's name or key may
have no job, or a later one. So the job's id is kept as a deduplication key, if the application has given a request id.
"""

import copy
import hashlib
from typing import TYPE_CHECKING

from raftsched.outbox.signal_rows import GIVEN_ID_PREFIX, REQUEST_ID_PREFIX, Addressed
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client


async def recall(addressed: Addressed, client: "Client") -> int:
    """Returns the id of the job that has got an earlier copy of the row, or 0."""
    namespace, key = _key_of(addressed)
    return int((key and await client.get_key(key, namespace=namespace)) or 0)


async def remember(addressed: Addressed, client: "Client") -> None:
    """Call before a pinned row is deleted. A repeat does not prolong the key, just as it does not the request id."""
    namespace, key = _key_of(addressed)
    if key and not await recall(addressed, client):
        client = copy.copy(client)
        client.namespace = namespace
        await client.put_keys({key: b"%d" % addressed.request.id})


def _key_of(addressed: Addressed) -> tuple[str, str]:
    """Returns a namespace and a key. The key is empty if the row cannot be repeated, or names its job by an id."""
    row, lookup = addressed.row, addressed.lookup
    scope = lookup if isinstance(lookup, job_pb2.CancelJobsByKeyRequest) else lookup.name
    if not (row.request_id.startswith(GIVEN_ID_PREFIX) and scope.ByteSize()):
        return "", ""
    parts = row.request_id, row.handler, addressed.request.signal, scope.SerializeToString(deterministic=True).hex()
    return scope.namespace or "default", REQUEST_ID_PREFIX + hashlib.sha256("\n".join(parts).encode()).hexdigest()
