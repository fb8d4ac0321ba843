"""The layout of the table `handler_history`, which has each handler's statistics over time.

    FIGURES, namespace, a zero byte, handler -> standing, time of the last write u64, first time u64, cells u64 each
    standing, time of the last write u64, namespace, a zero byte, handler -> empty

The second kind of row is an index, by which handlers expire and are evicted. The *standing* is RARE or FREQUENT. The
*first time* is when the row's measurements begin, which its oldest bucket no longer tells once it has been merged.

A *cell* is one number about one time bucket. From its highest bits down, it has the bucket's age in units of
BUCKET_MS before the row's time, a field, and the value. A field is a counter, or a bin of the histogram of run times.
All values are sums, so two buckets are merged by adding their cells. Cells are sorted by time, and then by field.

Names are stored as text, so the history keeps no interned name alive. Only integers are computed (store/arrays.py).
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from raftsched.model.limits import HOUR_MS, MINUTE_MS, SECOND_MS
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Mask

BUCKET_MS = 10 * SECOND_MS
KEPT_MS = 49 * HOUR_MS
# (age, length): once a bucket of this length has been over for this long, the shorter buckets within it are merged.
TIERS = ((5 * MINUTE_MS, MINUTE_MS), (20 * MINUTE_MS, 10 * MINUTE_MS), (HOUR_MS, HOUR_MS))
MAX_HANDLERS = 12_000

FIGURES, RARE, FREQUENT = b"h", b"r", b"s"
HEADER_BYTES = len(RARE) + keys.ID_BYTES
CELLS_AT = HEADER_BYTES + keys.ID_BYTES
CELL_BYTES = 8

# Bin n counts the run times from BOUNDS_MS[n] to just below BOUNDS_MS[n + 1]. Four bins double the time, so a bin's
# geometric middle is within 10% of every value in it. The last bin begins at 20 days, and has no upper end.
BOUNDS_MS = (
    0,
    *sorted({-(-(root << power) // 10_000) for power in range(31) for root in (10_000, 11_892, 14_142, 16_818)}),
)
BINS = len(BOUNDS_MS)
FIELDS = 128
# The sum of the waits is WAIT_S seconds plus WAIT_MS milliseconds, since a backlog would overflow one field.
ATTEMPTS, FAILED, RUN_MS, WAITS, WAIT_S, WAIT_MS = range(FIELDS - 6, FIELDS)

_VALUE_BITS = 41
_MAX_VALUE = (1 << _VALUE_BITS) - 1
_AGE_SHIFT = 48
_AGE_MASK = (1 << 15) - 1


class Cells(NamedTuple):
    """Decoded cells, as columns of equal length. `time_ms` is the start of the bucket."""

    time_ms: Ints
    field: Ints
    value: Ints

    def where(self, mask: Mask) -> "Cells":
        return self if False not in mask.tobytes() else Cells(self.time_ms[mask], self.field[mask], self.value[mask])

    def kept(self, now_ms: int) -> Mask:
        """Is false for expired cells, and for those in the future, which a rewind of the clock leaves behind."""
        return (self.time_ms > now_ms - KEPT_MS) & (self.time_ms <= now_ms)


def bucket_of(time_ms: int) -> int:
    return time_ms - time_ms % BUCKET_MS


def coarsened(time_ms: Ints, now_ms: int) -> Ints:
    """Returns the start of the bucket to which each time belongs by TIERS."""
    for age_ms, length_ms in TIERS:
        time_ms = np.where(
            time_ms < (now_ms - age_ms) // length_ms * length_ms, time_ms // length_ms * length_ms, time_ms
        )
    return time_ms


def summed(cells: Cells) -> Cells:
    """Sorts the cells, and adds up those with the same time and field."""
    places = cells.time_ms * FIELDS + cells.field
    order = places.argsort(kind="stable")
    starts = arrays.run_starts(places := places[order])
    values = np.add.reduceat(cells.value[order], starts) if starts.size else starts
    return Cells(places[starts] // FIELDS, places[starts] % FIELDS, values)


def pack_cells(cells: Cells, base_ms: int) -> bytes:
    """`base_ms` is the start of a bucket, and at most 90 hours after each cell. Too large a value is capped."""
    ages = (base_ms - cells.time_ms) // BUCKET_MS
    return arrays.pack(ages << _AGE_SHIFT | cells.field << _VALUE_BITS | np.minimum(cells.value, _MAX_VALUE))


def unpack_cells(parts: Sequence[bytes], bases_ms: Sequence[int]) -> tuple[Ints, Cells]:
    """Decodes several results of `pack_cells` as one. The first array has the number of the part of each cell."""
    numbers, sizes = arrays.unpack(b"".join(parts)), [len(part) // CELL_BYTES for part in parts]
    time_ms = arrays.ints(bases_ms).repeat(sizes) - (numbers >> _AGE_SHIFT & _AGE_MASK) * BUCKET_MS
    owners = arrays.id_range(0, len(parts)).repeat(sizes)
    return owners, Cells(time_ms, numbers >> _VALUE_BITS & FIELDS - 1, numbers & _MAX_VALUE)


def name_of(namespace: str, handler: str) -> bytes:
    return f"{namespace}\0{handler}".encode()


def names_in(key: bytes) -> tuple[str, str]:
    """Returns the namespace and the handler in a key of the kind FIGURES."""
    namespace, _, handler = key.removeprefix(FIGURES).decode().partition("\0")
    return namespace, handler


def time_in(headed: bytes) -> int:
    """Returns the time in a handler's row, or in the key of its index row."""
    return keys.unpack_id(headed[len(RARE) : HEADER_BYTES])


def first_time_in(row: bytes) -> int:
    return keys.unpack_id(row[HEADER_BYTES:CELLS_AT])
