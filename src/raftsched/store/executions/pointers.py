"""The *pointer* of each execution: the number of its current execution block, and its status in the low byte.

    execution_pointers: (id // PAGE_IDS u64) -> a *page*: the pointer of each of its ids, 0 if there is no execution.
        A page with few executions has an (offset, pointer) pair for each instead, and an empty page has no row.
    pointer_log: sequence u64 -> (id, pointer) pairs, oldest first

Fair scheduling leases from all over a backlog, so changing the pages at once would dirty one for nearly every
execution. A changed pointer is therefore appended to the *log*, which overrides the pages. A *checkpoint* moves the log
into the pages. It is due once the log averages ENTRIES_PER_PAGE entries for each page that would be rewritten.

Invariant: an execution exists exactly if it has a pointer in its page. Creating and deleting, which go in order of id,
bypass the log.
"""

from collections.abc import Iterator

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.cursors import seek_back
from raftsched.store.environment import Reads
from raftsched.store.writer import Writer

STATUS_BITS = 8
# A full page, with LMDB's header, fits into 4 KiB.
PAGE_IDS = 500
ENTRIES_PER_PAGE = 64
# A checkpoint waits for at least this many entries, which share its fixed cost.
FEWEST_ENTRIES = 512
# A log with this many pages or entries gets a checkpoint even with few entries per page. That bounds the time of a
# checkpoint, and of reading the log.
MOST_PAGES, MOST_ENTRIES = 4_096, 1 << 17

# Little-endian, so that common processors need not convert the pages.
_NUMBER = np.dtype("<i8")
_PAIR = np.dtype([("key", _NUMBER), ("pointer", _NUMBER)])
_PAGE_BYTES = PAGE_IDS * _NUMBER.itemsize
_MOST_PAIRS = PAGE_IDS // 4
# Entries join the log's last row until it has this size, so that readers fetch few rows.
_LOG_ROW_BYTES = 1_000
# Bounds the temporary memory of a read. A starting node reads the pointers of a whole backlog, and each pointer may be
# in a different page.
_PAGES_AT_ONCE = 256
_FILTER_BITS = 1 << 14


class _Log:
    """A copy of the table `pointer_log`, as two parallel columns. It is kept in `Reads.shared`."""

    def __init__(self, stored: list[tuple[bytes, bytes]]) -> None:
        entries = np.frombuffer(b"".join([value for _, value in stored]), _PAIR)
        self.ids, self.pointers = arrays.Growing(entries["key"]), arrays.Growing(entries["pointer"])
        # The numbers of the pages for which the log has an entry.
        self.pages = set(arrays.distinct(self.ids.values // PAGE_IDS).tolist())
        # The key and value of the row that the next entries may join.
        self.last_row: tuple[bytes, bytes] = stored[-1] if stored else (keys.pack_id(0), b"")


class PointerReader:
    def __init__(self, reads: Reads) -> None:
        self._reads = reads
        self._table = reads.tables.execution_pointers

    @property
    def _log(self) -> _Log:
        if _Log not in self._reads.shared:
            self._reads.shared[_Log] = _Log([*self._reads.cursor(self._reads.tables.pointer_log).iternext()])
        found: _Log = self._reads.shared[_Log]
        return found

    def get(self, execution: int) -> int:
        """Returns an execution's pointer, or 0."""
        page, offset = divmod(execution, PAGE_IDS)
        if (value := self._reads.get(self._table, keys.pack_id(page))) is None:
            return 0
        log = self._log
        if page in log.pages and (at := (log.ids.values == execution).tobytes().rfind(1)) >= 0:
            return log.pointers.values.item(at)
        return int.from_bytes(_full(value)[offset * _NUMBER.itemsize : (offset + 1) * _NUMBER.itemsize], "little")

    def get_many(self, ids: Ints) -> Ints:
        pointers, log = self.in_pages(ids), self._log
        if log.pages and not log.pages.isdisjoint(_pages_of(ids)):
            logged = log.ids.values
            near = ((logged >= ids.min()) & (logged <= ids.max())).nonzero()[0]
            # A filter by the low bits drops most other entries, which is far cheaper than sorting them.
            is_wanted = np.zeros(_FILTER_BITS, np.bool_)
            is_wanted[ids & (_FILTER_BITS - 1)] = True
            near = near[is_wanted[logged[near] & (_FILTER_BITS - 1)]]
            if len(near):
                latest = near[arrays.last_positions(logged[near])]
                entries = latest.take(logged[latest].searchsorted(ids), mode="clip")
                return np.where(logged[entries] == ids, log.pointers.values[entries], pointers)
        return pointers

    def in_pages(self, ids: Ints) -> Ints:
        """Returns the pointers as of the last checkpoint."""
        of_each, offsets = np.divmod(ids, PAGE_IDS)
        pages = arrays.distinct(of_each)
        if len(pages) > _PAGES_AT_ONCE:
            pointers = np.empty_like(ids)
            for _, positions in arrays.positions_by_value(pages.searchsorted(of_each) // _PAGES_AT_ONCE):
                pointers[positions] = self.in_pages(ids[positions])
            return pointers
        joined = b"".join(map(_full, self._reads.get_each(self._table, arrays.as_keys(pages))))
        found: Ints = np.frombuffer(joined, _NUMBER)[pages.searchsorted(of_each) * PAGE_IDS + offsets]
        return found

    def ids_from(self, first: int) -> Iterator[Ints]:
        """Yields the existing ids from `first` on, a page at a time."""
        cursor = self._reads.cursor(self._table)
        for key, value in cursor.iternext() if cursor.set_range(keys.pack_id(first // PAGE_IDS)) else ():
            ids = _ids_of(key, value)
            yield ids[ids >= first]

    def newest_until(self, execution: int) -> int:
        """Returns the highest existing id that is at most `execution`, or 0."""
        if self.get(execution):
            return execution
        cursor = self._reads.cursor(self._table)
        for key, value in cursor.iterprev() if seek_back(cursor, keys.pack_id(execution // PAGE_IDS)) else ():
            ids = _ids_of(key, value)
            if len(ids := ids[ids <= min(execution, ids.item(-1))]):
                return ids.item(-1)
        return 0


class Pointers(PointerReader):
    """Changes the pointers, on the core thread.

    `delete` and `checkpoint` return the pointers that they drop, so that the caller can free their execution blocks.
    """

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer)
        self._writer = writer

    @property
    def log_entries(self) -> int:
        return self._log.ids.values.size

    @property
    def needs_checkpoint(self) -> bool:
        log = self._log
        entries, pages = log.ids.values.size, len(log.pages)
        is_worthwhile = entries >= FEWEST_ENTRIES and entries >= ENTRIES_PER_PAGE * pages
        return is_worthwhile or entries >= MOST_ENTRIES or pages >= MOST_PAGES

    @property
    def first_logged_block(self) -> int:
        """The lowest execution block that the log points to, or 0 if the log is empty."""
        return self._log.pointers.values.item(0) >> STATUS_BITS if self.log_entries else 0

    def put_in_pages(self, ids: Ints, pointers: Ints) -> None:
        """Sets the pointers of ascending ids, which are new or whose records have moved. The log overrides them."""
        self._exchange(ids, pointers)

    def change(self, ids: Ints, pointers: Ints) -> None:
        """Changes the pointers of existing executions. If the log then `needs_checkpoint`, that must follow at once."""
        log, table = self._log, self._writer.tables.pointer_log
        log.ids.extend(ids)
        log.pointers.extend(pointers)
        log.pages.update(_pages_of(ids))
        if self.needs_checkpoint:
            return
        key, value = log.last_row
        if len(value) >= _LOG_ROW_BYTES:
            key, value = keys.pack_id(keys.unpack_id(key) + 1), b""
        log.last_row = key, value + _pack_pairs(ids, pointers)
        self._writer.put(table, *log.last_row)

    def delete(self, ids: Ints) -> Ints:
        dropped = [] if self._log.pages.isdisjoint(_pages_of(ids)) else [self.checkpoint()]
        return np.concatenate((*dropped, self._exchange(ids, np.zeros_like(ids))))

    def checkpoint(self) -> Ints:
        """Moves the log, which must have entries, into the pages."""
        ids, pointers, table = self._log.ids.values, self._log.pointers.values, self._writer.tables.pointer_log
        if self._log.last_row[1]:
            self._writer.delete_adjacent(table, list(self._writer.cursor(table).iternext(values=False)))
        self._writer.shared[_Log] = _Log([])
        latest = arrays.last_positions(ids)
        # What remains in `pointers` is dropped: the earlier entries of each id, and its pointer from the page.
        pointers[latest] = self._exchange(ids[latest], pointers[latest])
        return pointers

    def _exchange(self, ids: Ints, pointers: Ints) -> Ints:
        """Writes the pointers of ascending ids into their pages, and returns the former ones."""
        # The state's digest, by which replicas are compared, hashes the changed pointers instead of the written pages,
        # which may be a hundred times as large.
        self._writer.note(self._table, _pack_pairs(ids, pointers))
        former = np.empty_like(pointers)
        offsets = ids - (pages := ids // PAGE_IDS) * PAGE_IDS
        for start, stop in arrays.runs(pages):
            value = self._writer.get(self._table, key := keys.pack_id(pages.item(start)))
            page, places = np.frombuffer(bytearray(_full(value)), _NUMBER), offsets[start:stop]
            former[start:stop], page[places] = page[places], pointers[start:stop]
            self._put_page(key, page)
        return former

    def _put_page(self, key: bytes, page: Ints) -> None:
        if np.count_nonzero(page) > _MOST_PAIRS:
            self._writer.put_noted(self._table, key, page.tobytes())
        elif (offsets := (page != 0).nonzero()[0]).size:
            self._writer.put_noted(self._table, key, _pack_pairs(offsets, page[offsets]))
        else:
            self._writer.delete(self._table, key)


def _pages_of(ids: Ints) -> list[int]:
    """Returns the number of each page that has one of these ids, at least once."""
    pages = ids // PAGE_IDS
    found: list[int] = pages[arrays.run_starts(pages)].tolist()
    return found


def _pack_pairs(numbers: Ints, pointers: Ints) -> bytes:
    pairs = np.empty(numbers.size, _PAIR)
    pairs["key"], pairs["pointer"] = numbers, pointers
    return pairs.tobytes()


def _full(value: bytes | None) -> bytes:
    """Returns a stored page, or a missing one, with a pointer for each id."""
    if value is None:
        return bytes(_PAGE_BYTES)
    if len(value) == _PAGE_BYTES:
        return value
    if len(value) % _PAIR.itemsize:
        raise StoreCorrupt(f"a page of execution pointers has {len(value)} bytes")
    page, pairs = np.zeros(PAGE_IDS, _NUMBER), np.frombuffer(value, _PAIR)
    page[pairs["key"]] = pairs["pointer"]
    return page.tobytes()


def _ids_of(key: bytes, value: bytes) -> Ints:
    return np.frombuffer(_full(value), _NUMBER).nonzero()[0] + keys.unpack_id(key) * PAGE_IDS
