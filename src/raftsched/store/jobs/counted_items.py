"""The items that a bulk action's preview has counted. The action changes no others.

Each page of a preview encodes its items as one *line* of text. The caller sends the lines back with the action, which
keeps them in the table `bulk_actions` until it ends. An item is the id of a job or an execution, or DUE_JOB plus the id
of a due job.

    line: the highest item as 16 hexadecimal digits, then Base64 of the deflated gaps between the ascending items
    row: (COUNTED, action u64, those digits) -> the rest of the line

The pages cover separate ranges, so only the first row at or above an item can have it.
"""

import base64
import zlib
from collections.abc import Iterable, Sequence
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from raftsched.store import keys
from raftsched.store.cursors import first_keys, keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.jobs import bulk_rows
from raftsched.store.writer import Writer

DUE_JOB = 1 << 63
# One command writes or deletes all rows of an action. A preview needs most of an hour for this many pages.
MAX_LINES = 10_000
# More than a page of a preview can count.
_MAX_ITEMS = 1 << 18
_DIGITS = 2 * keys.ID_BYTES


def line_of(items: Sequence[int]) -> str:
    gaps = np.diff(np.array([0, *sorted(items)], np.uint64)).astype(">u8")
    # Most gaps are small, so they compress far better with their bytes grouped by significance.
    planes = gaps.view(np.uint8).reshape(-1, keys.ID_BYTES).T.tobytes()
    return keys.pack_id(max(items, default=0)).hex() + base64.b64encode(zlib.compress(planes)).decode()


def is_line(text: str) -> bool:
    try:
        items = _items(text[_DIGITS:].encode())
    except (ValueError, zlib.error):
        return False
    return text.startswith(keys.pack_id(int(items.max(initial=0))).hex())


def put(writer: Writer, action: int, lines: Iterable[bytes]) -> None:
    found = {bulk_rows.counted(action) + line[:_DIGITS]: line[_DIGITS:] for line in sorted(lines)}
    writer.put_many(writer.tables.bulk_actions, [*found], [*found.values()])


def delete(writer: Writer, action: int) -> None:
    if found := first_keys(writer.cursor(writer.tables.bulk_actions), bulk_rows.counted(action)):
        writer.delete_many(writer.tables.bulk_actions, found)


def allowed(view: View, action: int, items: Iterable[int]) -> set[int]:
    """Returns those of the items that the action's preview has counted, or all of them if it had no preview."""
    cursor, prefix = view.cursor(view.tables.bulk_actions), bulk_rows.counted(action)
    if not any(keys_with_prefix(cursor, prefix)):
        return set(items)
    found, left = set[int](), sorted(items)
    while left and any(keys_with_prefix(cursor, prefix, prefix + keys.pack_id(left[0]).hex().encode())):
        counted = _items(cursor.value())
        highest = int(cursor.key()[-_DIGITS:], 16)
        covered = np.array([item for item in left if item <= highest], np.uint64)
        found.update(covered[counted[counted.searchsorted(covered)] == covered].tolist())
        left = left[len(covered) :]
    return found


# Consecutive slices of an action need the same row.
@lru_cache(maxsize=4)
def _items(encoded: bytes) -> NDArray[np.uint64]:
    """Returns a row's items in ascending order. Raises ValueError or zlib.error."""
    inflater = zlib.decompressobj()
    planes = inflater.decompress(base64.b64decode(encoded, validate=True), _MAX_ITEMS * keys.ID_BYTES)
    if not inflater.eof:
        raise ValueError("the line is cut off or too long")
    gaps = np.frombuffer(planes, np.uint8).reshape(keys.ID_BYTES, -1).T.copy().view(">u8")
    return np.sort(gaps.cumsum(dtype=np.uint64))
