"""Names ledgers and their accounts by 64-bit keys.

A *ledger* is the tree of accounts for one resource: its root, and below that queues, priorities, tenants and lanes. A
ledger's key is that of its root, and has the `Resource` in its lowest bits. A member's key is a hash of its parent's
key, plus its own id.

Invariant: no key belongs to two ledgers, unless hashes collide. Replicas depend on that to agree. Each replica counts
leased executions by key, in memory (accounts.py), and may go on counting for resources that are no longer contended. So
one replica may count for tenants' limits while another, which has just restarted, does not. If a tenant's ledger shared
a key with a worker pool's, the two replicas would find different counts under that key, and grant different leases.
"""

from enum import IntEnum
from functools import lru_cache

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints

RESOURCE_MASK = 7
# The rows of the result of `paths`.
HANDLER, ROOT, QUEUE, PRIORITY, TENANT, LANE = range(6)
_FIRST_FACTOR, _SHIFT, _SECOND_FACTOR = map(arrays.constant, (0x5851_F42D_4C95_7F2D, 29, 0x2545_F491_4F6C_DD1D))


class Resource(IntEnum):
    """What a ledger divides. The concurrency limits are named like the fields of a profile that they apply to."""

    WORKER_POOL = 0
    QUEUE = 1
    TENANT = 2
    HANDLER = 3
    CONCURRENCY_KEY = 4
    # The tokens of any rate limit. A token is not held, and all cost the same, so this ledger counts only starts.
    RATE = 5


def hashed(keys: Ints) -> Ints:
    """Scatters keys over all 64 bits. The products overflow, which wraps around on every platform."""
    keys = (keys + arrays.ONE) * _FIRST_FACTOR
    return (keys ^ keys >> _SHIFT) * _SECOND_FACTOR


def ledgers_of(resource: Resource, ids: Ints) -> Ints:
    # Queues, tenants and handlers have the same small ids. Without the resource in the hash, their ledgers would be
    # adjacent numbers, and the keys that are sums, such as those of `handler_keys`, would collide.
    return hashed(ids + (resource << 56)) & ~RESOURCE_MASK | int(resource)


@lru_cache(maxsize=4_096)
def ledger_of_pool(pool: int) -> int:
    return ledgers_of(Resource.WORKER_POOL, np.array([pool], np.int64)).item()


def lane_ids(handlers: Ints, namespaces: Ints, fifo: Ints) -> Ints:
    """All FIFO lanes of a namespace (fifo.py) count as one handler. Its id is 0, which no real handler has."""
    return namespaces << 32 | handlers * (arrays.ONE - fifo)


def handler_keys(ledgers: Ints, lanes: Ints) -> Ints:
    """Returns the keys of the accounts that cover a handler across a whole ledger, for the ids from `lane_ids`.

    A lane without an account of its own, such as a new tenant's, takes its expected slot time from this account.
    """
    return ledgers + lanes


def paths(ledgers: Ints, queues: Ints, ranks: Ints, tenants: Ints, lanes: Ints) -> Ints:
    """Returns the keys of all accounts that some executions count in, with a column for each execution."""
    found = np.empty((LANE + 1, len(ledgers)), np.int64)
    found[ROOT], found[HANDLER] = ledgers, handler_keys(ledgers, lanes)
    for tier, ids in enumerate((queues, ranks, tenants, lanes), QUEUE):
        found[tier] = hashed(found[tier - 1]) + ids
    return found
