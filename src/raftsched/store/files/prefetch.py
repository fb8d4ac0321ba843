"""Asks the kernel for all the pages that a batch of lookups will need, so that the disk reads them concurrently.

Without readahead (readahead.py), each lookup in an uncached page waits for a read of its own. That is the usual case
for the jobs of a midnight, which nothing has touched for a day.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftsched.common import system
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.files.pages import BRANCH, LEAF, UNREADABLE, VALUE_ON_OWN_PAGES, Pages

# Smaller batches are not worth the fixed cost.
FEWEST_IDS = 64
# Large values do not share pages, so a smaller batch of them pays.
FEWEST_VALUES = 8
# Prefetching a page costs about an eighth of waiting for one on a fast disk, and is wasted if the page is cached. So it
# is on only after a batch has made the disk read this much for each page, of which adjacent ids need few.
_COLD_BYTES_PER_PAGE, _IDS_PER_PAGE = 512, 128
# A slice that reads less than this has missed too few pages to make `for_later` try again, or `scan` prefetch.
_NOTABLE_BYTES = 64 << 10
# How many leaves `scan` prefetches after each key.
LEAVES_AHEAD = 32
# Ascending keys in their stored form: big-endian numbers, or byte strings.
_Keys = NDArray[Any]
# A leaf's row for an id whose value lies on overflow pages; see pages.py.
_LEAF_ROW = np.dtype([("size", "=u4"), ("flags", "=u2"), ("key_bytes", "=u2"), ("key", ">i8"), ("page", "=i8")])
_PAGE_HEAD = np.dtype([("number", "=i8"), ("pad", "=u2"), ("kind", "=u2"), ("list_end", "=u2"), ("rows_start", "=u2")])
# The pages of this many keys are searched together. That bounds the memory, and lets the disk start early.
_KEYS_AT_ONCE = 512


class Prefetcher:
    """Prefetches from one LMDB file, for one thread. It changes nothing but speed, even if a commit misleads it."""

    def __init__(self, data: Path) -> None:
        self._data = data
        # The *cold* tables, whose latest batch had to read much from the disk.
        self._cold: set[str] = set()
        # Whether the last `for_later` was worth its cost, or a batch has read from the disk since.
        self._tries_for_later = False

    @contextmanager
    def batch(self, table: str, ids: Ints, *, large_values: bool = False) -> Iterator[None]:
        """Wraps the lookups of these ids, in a table that has ids as keys.

        With `large_values`, the first page of each large value is prefetched too. LMDB reads that page to find or to
        delete the value, and large_values.py requests the other pages if they are needed.
        """
        if len(ids) < (FEWEST_VALUES if large_values else FEWEST_IDS):
            yield
            return
        before = system.disk_read_bytes()
        if table in self._cold:
            self._prefetch(table, _as_keys(ids), large_values=large_values)
        yield
        read_bytes = system.disk_read_bytes() - before
        self._tries_for_later |= read_bytes >= _NOTABLE_BYTES
        if _is_cold(ids, read_bytes):
            self._cold.add(table)
        else:
            self._cold.discard(table)

    def for_later(self, table: str, ids: Ints) -> None:
        """Prefetches ids that later batches will look up in a more scattered order.

        Each of those would miss too few pages for its own prefetching to pay, but together they would wait for all.
        """
        if self._tries_for_later and len(ids) >= FEWEST_IDS:
            before = system.disk_read_bytes()
            self._prefetch(table, _as_keys(ids))
            self._tries_for_later = _is_cold(ids, system.disk_read_bytes() - before)

    @contextmanager
    def scan(self, table: str) -> Iterator[list[bytes]]:
        """Wraps one slice of a scan over ranges of a table whose keys all have the same length.

        Add the keys at which the next slice will continue to the yielded list. If this slice has read much from the
        disk, the leaves that follow them are prefetched, so that the next slices do not have to.
        """
        next_keys: list[bytes] = []
        before = system.disk_read_bytes()
        yield next_keys
        if next_keys and system.disk_read_bytes() - before >= _NOTABLE_BYTES:
            self._prefetch(table, np.array(sorted(next_keys)), LEAVES_AHEAD)

    @contextmanager
    def list_page(self, table: str) -> Iterator[list[int]]:
        """Wraps the lookups for one page of a list that is sorted by id. Add their ids to the yielded list.

        If they were dense and have read much from the disk, the ids that the next page will need are prefetched.
        """
        ids: list[int] = []
        before = system.disk_read_bytes()
        yield ids
        if len(ids) >= FEWEST_VALUES and system.disk_read_bytes() - before >= _NOTABLE_BYTES:
            distance = ids[-1] - ids[0]
            if abs(distance) < 2 * len(ids):
                # Pages differ in length, so this covers two.
                following = np.arange(ids[-1], ids[-1] + 2 * distance, np.sign(distance))
                self._prefetch(table, _as_keys(following), large_values=True)

    def _prefetch(self, table: str, wanted: _Keys, leaves_ahead: int = 0, *, large_values: bool = False) -> None:
        if not system.CAN_PREFETCH:
            return
        # The lookups do not depend on this advice. They read the same pages, so they report any that is corrupt.
        with suppress(OSError, *UNREADABLE), self._data.open("rb", buffering=0) as file:
            system.disable_readahead(file.fileno())
            pages = Pages(file.fileno())
            # Pages that the open transaction has changed are in memory, so the latest commit has all that matter.
            root = max(pages.roots(), key=lambda one: one.commit)
            leaves = _descend(pages, pages.find(root.main_table, table.encode()), wanted, leaves_ahead)
            for part in _parts(wanted) if large_values else ():
                pages.advise(_first_pages(pages, leaves[part], wanted[part]).tolist())


def _as_keys(ids: Ints) -> _Keys:
    return np.sort(ids).astype(arrays.STORED_INT)


def _is_cold(ids: Ints, read_bytes: int) -> bool:
    return read_bytes > 0 and read_bytes >= _COLD_BYTES_PER_PAGE * len(arrays.distinct(ids // _IDS_PER_PAGE))


def _descend(pages: Pages, table: bytes, wanted: _Keys, leaves_ahead: int) -> Ints:
    """Prefetches the pages on the keys' paths through a B-tree, a level at a time. It waits only for the branches.

    Of the `leaves_ahead` leaves after each key's own, it prefetches those under the same branch. Returns each key's
    leaf.
    """
    depth, top = pages.top_of(table)
    # Each key's page on the current level.
    numbers = np.full(len(wanted), top, np.int64)
    for levels_below in reversed(range(depth - 1)):
        for part in _parts(wanted):
            branches = _Rows(pages, numbers[part], BRANCH, _branch_row(wanted.dtype))
            # A branch's first row has no key, and covers all keys below the second.
            places = branches.last_where(np.less_equal, wanted[part], branches.first)
            found = branches.at(places + np.arange(1 if levels_below else 1 + leaves_ahead)[:, np.newaxis])
            children = found["high_bits"].astype(np.int64) << 32 | found["low_bits"]
            numbers[part] = children[0]
            pages.advise(arrays.distinct(children.ravel()).tolist())
    return numbers


def _parts(wanted: _Keys) -> list[slice]:
    return [slice(start, start + _KEYS_AT_ONCE) for start in range(0, len(wanted), _KEYS_AT_ONCE)]


def _first_pages(pages: Pages, leaves: Ints, wanted: _Keys) -> Ints:
    """Returns the first overflow pages of these keys' values, and of the rows after them, on which a delete ends.

    `leaves` has each key's leaf.
    """
    rows = _Rows(pages, leaves, LEAF, _LEAF_ROW)
    below = rows.last_where(np.less, wanted, rows.first - 1)
    own, following = rows.at(below + 1), rows.at(below + 2)
    exists = own["key"] == wanted
    found = [one["page"][exists & (one["flags"] == VALUE_ON_OWN_PAGES)] for one in (own, following)]
    return arrays.distinct(np.concatenate(found))


class _Rows:
    """The rows of one page for each key. Scattered keys hardly share a page, so one binary search covers all pages.

    A *place* names a row, by the position of its offset among all 16-bit numbers of the joined pages.
    """

    def __init__(self, pages: Pages, of_each: Ints, kind: int, row: np.dtype[Any]) -> None:
        numbers = arrays.distinct(of_each)
        self._data, self._row = pages.joined(numbers.tolist(), padding=row.itemsize), row
        self._starts = numbers.searchsorted(of_each) * pages.page_bytes
        heads = _at(self._data, self._starts, _PAGE_HEAD)
        if np.count_nonzero((heads["number"] != of_each) | (heads["kind"] != kind)):
            raise LookupError("a page does not belong to its tree")
        self._offsets = np.frombuffer(self._data, np.uint16)
        # The places of the first and the last row in each key's page.
        self.first: Ints = (self._starts + _PAGE_HEAD.itemsize) // self._offsets.itemsize
        self._last = (self._starts + heads["list_end"]) // self._offsets.itemsize - 1

    def at(self, places: Ints) -> Records:
        """Returns the rows at these places, or the page's last row for a place beyond it."""
        return _at(self._data, self._starts + self._offsets[np.minimum(places, self._last)], self._row)

    def last_where(self, compare: np.ufunc, wanted: _Keys, places: Ints) -> Ints:
        """Advances each place to the last row for which `compare(its key, the wanted key)` holds."""
        for bit in reversed(range(int((self._last - places).max()).bit_length())):
            tried = np.minimum(places + (1 << bit), self._last)
            places = np.where(compare(self.at(tried)["key"], wanted), tried, places)
        return places


def _at(data: bytes, offsets: NDArray[Any], row: np.dtype[Any]) -> Records:
    """Returns the rows that begin at these offsets. A stored row may be shorter than `row`, so pad the data."""
    at_each_offset: Records = np.ndarray(len(data) - row.itemsize + 1, f"V{row.itemsize}", data, strides=(1,))
    found: Records = at_each_offset[offsets].view(row)
    return found


@cache
def _branch_row(key: np.dtype[Any]) -> np.dtype[Any]:
    """Returns the layout of a row that begins with the number of a child page; see pages.py."""
    return np.dtype([("low_bits", "=u4"), ("high_bits", "=u2"), ("key_bytes", "=u2"), ("key", key)])
