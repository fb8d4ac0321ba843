"""The state machine's access to the open write transaction: batched reads and writes, with a digest of all writes.

Two stores that received the same calls in the same order have the same digest, which is how replicas detect divergence.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cached_property, partial
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, Any, Protocol, Self, cast

import lmdb
import xxhash

from raftsched.model.errors import ImpossibleState
from raftsched.store.checksums import coverage
from raftsched.store.checksums.cursor import CheckedCursor
from raftsched.store.checksums.layout import RowCodec
from raftsched.store.environment import TABLE_NAMES, Store, Tables, View, open_cursor
from raftsched.store.files import large_values
from raftsched.store.meta.meta_keys import META_CHECKSUMS, META_STATE

if TYPE_CHECKING:
    from raftsched.store.arrays import Ints
    from raftsched.store.files.prefetch import Prefetcher

DIGEST_BYTES = 16


class Hash(Protocol):
    def update(self, data: bytes, /) -> None: ...

    def digest(self) -> bytes: ...

    def copy(self) -> Self: ...


class Writer:
    """Reads and writes the store, on the writing thread only. It is valid until the store is closed or replaced.

    Invariant: every write outside `uncounted` goes into the digest and into `written_rows`. The batch methods hash
    their rows differently from `put`, so replacing one with another changes the digest.

    Invariant: every write, counted or not, adds its keys to `Store.written`.

    Invariant: every read verifies the checksums (checksums/) of the rows on which its result depends. So does a
    delete, which could otherwise remove the only trace of a row whose corrupt key equals another.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self.tables: Tables = store.tables
        self.shared = store.shared
        self._tags = store.tags
        self._written = store.written
        self._known_keys = store.known_keys
        self._with_large_values = store.tables.with_large_values
        # Each table's cursor for single lookups, with its transaction and codec. Opening one costs more than a lookup.
        self._lookup_cursors: dict[lmdb._Database, tuple[lmdb.Transaction[bytes], RowCodec, CheckedCursor]] = {}
        # The running hash of the writes since the last `take_digest`.
        self._hash: Hash = xxhash.xxh3_128()
        # The rows written or deleted so far in the current log entry; the machine resets it. Commands stop their work
        # when it passes a limit, so that no entry takes long to apply. Some commands add the cost of their reads to it.
        self.written_rows = 0
        # The bytes of large values that the current log entry has read; the machine resets it. Rules add to it
        # themselves, because a read may count only if every replica makes it, whatever its caches contain.
        self.read_bytes = 0
        # The bytes of whole blocks (executions/repacking.py) rewritten since the last commit; the machine resets it.
        self.migrated_bytes = 0

    @property
    def lasting(self) -> dict[type, Any]:
        return self._store.lasting

    def take_digest(self, *salt: bytes) -> bytes:
        """Returns a 16-byte hash of all writes since the last call and of `salt`, and starts a new hash."""
        for part in salt:
            self._hash.update(part)
        digest = self._hash.digest()[:DIGEST_BYTES]
        self._hash = xxhash.xxh3_128()
        return digest

    def use_hash_once(self, empty: Hash) -> None:
        """Hashes the writes until the next `take_digest` with another function. There must be none yet."""
        self._hash = empty

    def allow_preemption(self) -> None:
        """Call it in a long loop that does not access the store; see `Store.preempt`."""
        self._store.preempt()

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None:
        if table in self._with_large_values:
            return self._lookup_cursor(table).get(key)
        txn, codec = self._store.write, self._store.codecs[table]
        if (stored := txn.get(key, None, table)) is not None:
            return codec.decode(key, stored)
        if codec.end and not (known := self._known_keys[table]).lacks(key, written := self._written.get(table, ())):
            known.note_gap(self._lookup_cursor(table).gap_around(key), written)
        return None

    def _lookup_cursor(self, table: lmdb._Database) -> CheckedCursor:
        """Returns a cursor that the next lookup moves, so the caller must not keep it."""
        txn, codec = self._store.write, self._store.codecs[table]
        kept = self._lookup_cursors.get(table)
        if kept is None or kept[0] is not txn or kept[1] is not codec:
            cursor = open_cursor(txn, self.tables, table, codec, outlasts_writes=True)
            kept = self._lookup_cursors[table] = txn, codec, cursor
            # A cursor holds a copy of its last row, which may be deleted by then.
            self.defer(self._lookup_cursors.clear)
        return kept[2]

    def get_part(self, table: lmdb._Database, key: bytes, start: int, stop: int) -> bytes | None:
        cursor = cast("lmdb.Cursor[bytes]", self._lookup_cursor(table))
        return large_values.of(cursor).get_part(key, start, stop)

    def get_starts(self, table: lmdb._Database, wanted: Iterable[bytes], size_bytes: int) -> list[bytes | None]:
        """Returns the first bytes of each value, with None for a missing key."""
        cursor = large_values.of(self.cursor(table))
        return [cursor.get_part(key, 0, size_bytes) for key in wanted]

    def get_many(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """Returns (key, value) for the keys that exist, in the requested order."""
        return self.cursor(table).getmulti(wanted)

    def get_all(self, table: lmdb._Database, wanted: Sequence[bytes]) -> list[bytes]:
        """Returns the values in the requested order. Raises ImpossibleState if a key does not exist."""
        found = self.get_each(table, wanted)
        if not all(found) and None in found:
            name = self._name_of(table)
            raise ImpossibleState(f"{found.count(None)} rows are missing that others refer to, in the table {name}")
        return cast("list[bytes]", found)

    def get_each(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[bytes | None]:
        """Returns the value of each key, with None for a missing key."""
        if (codec := self._store.codecs[table]).end:
            checked: CheckedCursor = open_cursor(self._store.write, self.tables, table, codec)
            return checked.get_each(wanted)
        return list(map(self.cursor(table).get, wanted))

    @cached_property
    def prefetcher(self) -> Prefetcher:
        # Imported here, because commands that read only the layouts of rows must load without NumPy.
        from raftsched.store.files.prefetch import Prefetcher

        return Prefetcher(self._store.path / "data.mdb")

    def prefetching(self, table: lmdb._Database, ids: Ints) -> AbstractContextManager[None]:
        """Wraps the reads or deletes of these ids in a table that may have large values; see prefetch.py."""
        if ids.size == 1:
            return nullcontext()
        return self.prefetcher.batch(self._name_of(table), ids, large_values=self._has_large_values(table))

    def _name_of(self, table: lmdb._Database) -> str:
        """Returns the table's name on disk, which may differ from its name in the code."""
        return TABLE_NAMES[self._tags[table][0]]

    def entries(self, table: lmdb._Database) -> int:
        """Returns the number of rows in a table, in constant time."""
        return self._store.write.stat(table)["entries"]

    def has_rows(self, table: lmdb._Database, prefix: bytes = b"") -> bool:
        """Whether any key has this prefix. The result is cached, so the prefix must be a constant."""
        known, written = self._known_keys[table], self._written.get(table, ())
        if (found := known.has_prefix(prefix, written)) is None:
            cursor = self._lookup_cursor(table) if prefix else self._store.write.cursor(table)
            found = cursor.set_range(prefix) and (not prefix or cursor.key().startswith(prefix))
            known.note_prefix(prefix, written, is_used=found)
        return found

    def cursor(self, table: lmdb._Database) -> lmdb.Cursor[bytes]:
        """Returns a cursor. Use it only for reading, since its writes would bypass the digest."""
        cursor: lmdb.Cursor[bytes] = open_cursor(self._store.write, self.tables, table, self._store.codecs[table])
        return cursor

    def checked_cursor(self, table: lmdb._Database) -> CheckedCursor:
        """Like `cursor`, with the further methods of this class. The table must have no large values."""
        return CheckedCursor(self._store.write.cursor(table), self._store.codecs[table], has_large_values=False)

    def checksum_position(self) -> coverage.Position:
        return coverage.read(partial(self.get, self.tables.meta))

    def set_checksum_position(self, position: coverage.Position) -> None:
        """The caller must rewrite the rows that the position passes, except META_STATE. Open cursors become invalid."""
        meta = self.tables.meta
        state = self.get(meta, META_STATE)
        self.put(meta, META_CHECKSUMS, coverage.pack(position, partial(self.get, meta)))
        self._store.forget_codecs()
        if state is not None:
            self._store.put(meta, META_STATE, state)

    def view(self) -> View:
        """Returns a view that includes the uncommitted writes."""
        return View(self._store.write, self.tables, self._store.write_deferred, self.shared, self.lasting)

    def defer(self, write: Callable[[], None]) -> None:
        """Schedules `write` to run once: before the next commit, or earlier if a reader calls `View.catch_up`.

        Replicas commit after different log entries, so its writes must be `uncounted`, or their digests would differ.
        """
        self._store.deferred[write] = None

    @contextmanager
    def uncounted(self) -> Iterator[None]:
        """Excludes writes from the digest and from `written_rows`, for writes that replicas make at different entries.

        The resulting rows must follow from the counted writes alone, so that they end up equal on all replicas. A
        verification (content.py) compares them like all other rows.
        """
        counted = self._hash.copy(), self.written_rows
        yield
        self._hash, self.written_rows = counted

    def put(self, table: lmdb._Database, key: bytes, value: bytes) -> None:
        self._store.write.put(key, self._store.codecs[table].encode(key, value), db=table)
        self._hash.update(self._tags[table] + key)
        self._hash.update(value)
        self._written[table].append(key)
        self.written_rows += 1

    def note(self, table: lmdb._Database, change: bytes) -> None:
        """Adds the description of a change to the digest, in place of the large rows that `put_noted` then writes."""
        self._hash.update(self._tags[table] + b"~")
        self._hash.update(change)

    def put_noted(self, table: lmdb._Database, key: bytes, value: bytes) -> None:
        self._store.write.put(key, self._store.codecs[table].encode(key, value), db=table)
        self._written[table].append(key)
        self.written_rows += 1

    def put_many_noted(self, table: lmdb._Database, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        self._store.write.cursor(table).putmulti(self._store.codecs[table].encode_rows(keys, values))
        self._written[table] += keys
        self.written_rows += len(keys)

    def put_each(self, table: lmdb._Database, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Like calling `put` for each row, with the same digest, in a third of the time."""
        self._store.write.cursor(table).putmulti(self._store.codecs[table].encode_rows(keys, values))
        self._hash.update(b"".join(chain.from_iterable(zip(repeat(self._tags[table]), keys, values))))
        self._written[table] += keys
        self.written_rows += len(keys)

    def put_many(
        self, table: lmdb._Database, keys: Sequence[bytes], values: Sequence[bytes], *, append: bool = False
    ) -> None:
        """Writes many rows.

        `append` is faster, and requires ascending keys above all existing ones. Raises ImpossibleState if they are not.
        """
        rows = self._store.codecs[table].encode_rows(keys, values)
        given, added = self._store.write.cursor(table).putmulti(rows, append=append)
        if added != given:
            raise ImpossibleState(f"{given - added} of {given} rows could not be put in order")
        self._count(table, b"+", keys, values)

    def put_same(self, table: lmdb._Database, keys: Sequence[bytes], value: bytes) -> None:
        """Writes the same value under all keys."""
        self._store.write.cursor(table).putmulti(self._store.codecs[table].encode_rows(keys, [value] * len(keys)))
        self._count(table, b"=", keys, (value,))

    def delete(self, table: lmdb._Database, key: bytes) -> bool:
        """Deletes a row, and returns whether it existed."""
        if self._known_keys[table].lacks(key, self._written.get(table, ())):
            return False
        deleted = self._lookup_cursor(table).set_key(key) and self._store.write.delete(key, db=table)
        if deleted:
            self._hash.update(self._tags[table] + b"-" + key)
            self._written[table].append(key)
            self.written_rows += 1
        return deleted

    def delete_each(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        """Like calling `delete` for each key, with the same digest."""
        self._verify_keys(table, keys)
        deleted = [*filter(partial(self._store.write.delete, db=table), keys)]
        self._hash.update((self._tags[table] + b"-").join([b"", *deleted]))
        self._written[table] += deleted
        self.written_rows += len(deleted)

    def delete_many(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        """Deletes rows that must exist. Raises ImpossibleState if one does not."""
        self._verify_keys(table, keys)
        cursor = self._store.write.cursor(table)
        for key in keys:
            if not cursor.set_key(key):
                raise ImpossibleState("a row to delete is missing")
            cursor.delete()
        self._count(table, b"-", keys)

    def delete_adjacent(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        """Like `delete_many`, but faster, for ascending keys with no other row between them."""
        cursor = self._store.write.cursor(table)
        if not cursor.set_key(keys[0]):
            raise ImpossibleState("a row to delete is missing")
        delete = cursor.delete
        for _ in range(len(keys) - 1):
            delete()
        if cursor.key() != keys[-1]:
            raise ImpossibleState("rows to delete are not adjacent")
        delete()
        self._count(table, b"-", keys)

    def _verify_keys(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        if keys and (codec := self._store.codecs[table]).end:
            open_cursor(self._store.write, self.tables, table, codec).verify_keys(keys)

    def _has_large_values(self, table: lmdb._Database) -> bool:
        return table in self._with_large_values and self._store.write.stat(table)["overflow_pages"] > 0

    def _count(self, table: lmdb._Database, kind: bytes, keys: Sequence[bytes], values: Sequence[bytes] = ()) -> None:
        self._hash.update(b"".join([self._tags[table], kind, *keys, *values]))
        self._written[table] += keys
        self.written_rows += len(keys)


def has_at_least(writer: Writer, table: lmdb._Database, prefix: bytes, count: int) -> bool:
    """Whether at least `count` keys, which must be 1 or more, have this prefix. A thousand keys take about 0.5 ms."""
    cursor = writer.cursor(table)
    if not cursor.set_range(prefix) or not cursor.key().startswith(prefix):
        return False
    return next(islice(cursor.iternext(values=False), count - 1, None), b"").startswith(prefix)
