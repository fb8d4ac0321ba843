"""Hashes every row of the store, for the verification that compares replicas.

Replicas at the same log index must have the same hash, however their LMDB pages are laid out.
"""

import hashlib
import struct
from collections.abc import Callable

from raftsched.store.environment import TABLE_NAMES, View
from raftsched.store.scan import Scan

# The tables up to `meta` are always hashed.
_ALWAYS_HASHED = TABLE_NAMES.index("meta") + 1
_SIZES = struct.Struct(">II")
_TABLE = struct.Struct(">IQ")


def content_hash(state: View | Scan, after_batch: Callable[[], None] = lambda: None) -> tuple[bytes, int]:
    """Returns a SHA-256 hash over all tables, keys and values in order, and the number of rows.

    `after_batch` may raise to abort the scan. Raises the errors of `batches`.
    """
    digest = hashlib.sha256()
    rows = 0
    for number, name in enumerate(TABLE_NAMES):
        found = 0
        for batch in state.batches(name):
            # The lengths are hashed too, so that different rows cannot concatenate to the same bytes.
            digest.update(b"".join([_SIZES.pack(len(key), len(value)) + key + value for key, value in batch]))
            found += len(batch)
            after_batch()
        # A later table is left out while it is empty. A node of the previous release may lack the newest tables, and
        # must compute the same hash.
        if found or number < _ALWAYS_HASHED:
            digest.update(_TABLE.pack(number, found))
        rows += found
    return digest.digest(), rows
