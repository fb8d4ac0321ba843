"""Flips bits in a store's file. LMDB maps the file, so an open store sees the change at once."""

import mmap
import random
from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.store.environment import Store


@contextmanager
def flipped_bit(store: Store, name: str, rng: random.Random, *, in_key: bool) -> Iterator[None]:
    """Flips a random bit in a random committed row of the table, until the block ends."""
    with store.read() as view:
        key, stored = rng.choice([row for batch in view.batches(name) for row in batch])
    # In a leaf, a key follows its size. A large value lies on other pages.
    wanted = len(key).to_bytes(2, "little") + key + stored
    offset = 2 + (rng.randrange(len(key)) if in_key else len(key) + rng.randrange(len(stored)))
    with (store.path / "data.mdb").open("r+b") as file, mmap.mmap(file.fileno(), 0) as data:
        # In Python 3.11.2, `mmap.find` may read beyond the file, and crash.
        if wanted not in (content := data[:]):
            wanted, offset = stored, rng.randrange(len(stored))
        places, at, bit = [], -1, 1 << rng.randrange(8)
        while (at := content.find(wanted, at + 1)) >= 0:
            places.append(at + offset)
        assert places
        for place in places:
            data[place] ^= bit
        yield
        for place in places:
            data[place] ^= bit
