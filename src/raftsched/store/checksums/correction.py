"""Restores rows that fail their checksums, for the salvage of a node that has no intact peer.

A flipped bit is found by trying each bit until the checksum fits. Worse corruption is mistaken for a flipped bit in 1
of 130,000 full chunks, and more rarely in shorter ones.
"""

from collections.abc import Iterator

import lmdb
from xxhash import xxh32_digest

from raftsched.model.errors import StoreCorrupt
from raftsched.store.batches import Row
from raftsched.store.checksums import layout
from raftsched.store.environment import Store

# The error names at most this many rows.
_MOST_NAMED = 10


def correct(store: Store, *, keeps_corrupt: bool) -> list[str]:
    """Corrects the rows in the store's write transaction, and returns a sentence about each.

    Raises StoreCorrupt for rows that cannot be corrected. With `keeps_corrupt`, those get new checksums instead.
    """
    notes, lost = [], []
    for table, codec in store.codecs.items():
        for key, stored in _take_corrupt(store.write.cursor(table), codec):
            if row := _corrected(key, stored):
                notes.append(f"corrected a flipped bit in {codec.describe(row[0])}")
            else:
                row = key, b"".join(layout.split(stored)[0])
                lost.append(codec.describe(key))
            # If the key was corrupt, a newer row may have been written under the right one.
            store.write.put(row[0], codec.encode(*row), overwrite=False, db=table)
    if lost and not keeps_corrupt:
        more = f", and {len(lost) - _MOST_NAMED:,} more" if len(lost) > _MOST_NAMED else ""
        raise StoreCorrupt(f"{store.path} is corrupt beyond correction: {', '.join(lost[:_MOST_NAMED])}{more}")
    return notes + [f"{one} is corrupt, and the backup has it as it is" for one in lost]


def _take_corrupt(cursor: "lmdb.Cursor[bytes]", codec: layout.RowCodec) -> list[Row]:
    """Deletes a table's corrupt rows, and returns them. It looks up no key, since a corrupt one misleads lookups."""
    taken = []
    cursor.first()
    while codec.end and (row := cursor.item())[0]:
        try:
            codec.decode(*row)
        except lmdb.CorruptedError:
            taken.append(row)
            cursor.delete()
        else:
            cursor.next()
    return taken


def _corrected(key: bytes, stored: bytes) -> Row | None:
    """Returns the original key and value, if the key or each chunk has at most one flipped bit."""
    (chunks, checksums), seeds = layout.split(stored), layout.seeds(len(stored))
    key = next((one for one in _variants(key) if xxh32_digest(one + chunks[0], seeds[0]) == checksums[0]), key)
    for at, (chunk, checksum, seed) in enumerate(zip(chunks, checksums, seeds, strict=True)):
        if xxh32_digest(key + chunk, seed) not in _variants(checksum):
            found = [one for one in _variants(chunk) if xxh32_digest(key + one, seed) == checksum]
            if len(found) != 1:
                return None
            chunks[at] = found[0]
    return key, b"".join(chunks)


def _variants(data: bytes) -> Iterator[bytes]:
    """Yields the data, and then the data with each single bit flipped."""
    yield data
    for at, byte in enumerate(data):
        for bit in range(8):
            yield data[:at] + bytes((byte ^ 1 << bit,)) + data[at + 1 :]
