"""Hashes every row of the store, for the verification that compares replicas.

Replicas at the same log index must have the same hash, however their LMDB pages are laid out.
"""

import hashlib
import struct
from collections.abc import Callable

from raftsched.store.environment import TABLE_NAMES, View

# The most rows, and bytes, that are hashed at once. They bound the memory, and set how often `rest` is called.
BATCH_ROWS = 256
BATCH_BYTES = 256 << 10

_TABLES_OF_LEVEL_1 = TABLE_NAMES.index("meta") + 1
_SIZES = struct.Struct(">II")
_TABLE = struct.Struct(">IQ")


def content_hash(view: View, rest: Callable[[], None] = lambda: None) -> tuple[bytes, int]:
    """Returns a SHA-256 hash over all tables, keys and values in order, and the number of rows.

    `rest` is called after each batch; it may sleep, or raise to abort the scan. Raises lmdb.Error on corrupt pages.
    """
    digest = hashlib.sha256()
    rows = 0
    for number, name in enumerate(TABLE_NAMES):
        table = getattr(view.tables, name)
        parts: list[bytes] = []
        gathered = found = 0
        for key, value in view.cursor(table):
            # The lengths are hashed too, so that different rows cannot concatenate to the same bytes.
            parts += (_SIZES.pack(len(key), len(value)), key, value)
            gathered += len(value)
            found += 1
            if len(parts) >= 3 * BATCH_ROWS or gathered >= BATCH_BYTES:
                digest.update(b"".join(parts))
                parts.clear()
                gathered = 0
                rest()
        digest.update(b"".join(parts))
        # A table that was added after level 1 is left out of the hash while it is empty. An older release in the same
        # cluster lacks that table, and must compute the same hash.
        if found or number < _TABLES_OF_LEVEL_1:
            digest.update(_TABLE.pack(number, found))
        rows += found
    return digest.digest(), rows
