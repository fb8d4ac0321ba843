"""Chooses the 4-byte ids of new interned rows.

Each kind of row takes its ids in ascending order. They wrap around and skip those that are still in use, so an id that
the sweep has freed can later mean another value.
"""

from collections.abc import Callable, Sequence

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.store import keys

# A power of two. The ids 0 and ID_SPACE - 1 are never given out.
ID_SPACE = 1 << 32
# After this many used ids in a row, the search goes on in strides, since millions more may follow. The stride is odd,
# so the search reaches every id.
_SINGLE_STEPS = 16
_STRIDE = (1 << 20) + 1


def free_ids(
    cursor: "lmdb.Cursor[bytes]", newest: int, count: int, key_of: Callable[[int], bytes] = keys.pack_small_id
) -> Sequence[int]:
    """Returns the next `count` ids after `newest` that have no row in the cursor's table."""
    last = newest + count
    if last < ID_SPACE - 1 and not (cursor.set_range(key_of(newest + 1)) and cursor.key() <= key_of(last)):
        return range(newest + 1, last + 1)
    found: dict[int, None] = {}
    number, misses = newest, 0
    while len(found) < count:
        number = (number + (1 if misses < _SINGLE_STEPS else _STRIDE)) % ID_SPACE
        if 0 < number < ID_SPACE - 1 and number not in found and not cursor.set_key(key_of(number)):
            found[number], misses = None, 0
        elif (misses := misses + 1) > ID_SPACE + _SINGLE_STEPS:
            raise ImpossibleState("no id is free, although `check_capacity` has admitted a new row")
    return [*found]
