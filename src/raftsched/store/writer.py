"""Batch-wise reads and writes in the open write transaction, with the writes counted into a digest.

Two stores to which the same calls were made, in the same order, have the same digest.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, islice, repeat
from typing import cast

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.store.environment import TABLE_NAMES, Store, Tables, View

DIGEST_BYTES = 16
# Smaller groups of neighbours are searched one by one.
_FEWEST_STEPS = 4


class Writer:
    """Used by the writing thread only; valid until `store` is closed or replaced."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.tables: Tables = store.tables
        self._tags = {getattr(store.tables, name): bytes((number,)) for number, name in enumerate(TABLE_NAMES)}
        self._hash = hashlib.sha256()
        # Rows put or deleted since the owner last set it to 0.
        self.written_rows = 0

    def take_digest(self, *salt: bytes) -> bytes:
        """16 bytes over `salt` and all that was written since the last call.

        SHA-256 cut short: with the instructions that current processors have for it, it is the cheapest good hash.
        """
        for part in salt:
            self._hash.update(part)
        digest = self._hash.digest()[:DIGEST_BYTES]
        self._hash = hashlib.sha256()
        return digest

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None:
        return self._store.write.get(key, None, table)

    def get_many(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """(key, value) of the keys that exist, in the order asked for."""
        return self._store.write.cursor(table).getmulti(wanted)

    def get_all(self, table: lmdb._Database, wanted: Sequence[bytes]) -> list[bytes]:
        """The values of keys that must exist, in the order asked for. Raises ImpossibleState when one does not."""
        found = self.get_each(table, wanted)
        if not all(found) and None in found:
            raise ImpossibleState(f"{found.count(None)} rows are missing that others refer to")
        return cast("list[bytes]", found)

    def get_each(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[bytes | None]:
        """The value of each key, or None."""
        return list(map(self._store.write.cursor(table).get, wanted))

    def get_consecutive(self, table: lmdb._Database, wanted: Sequence[bytes], counts: Sequence[int]) -> list[bytes]:
        """Like `get_all`, for keys that come in groups of neighbours. A step costs a third of a search."""
        if len(wanted) < _FEWEST_STEPS * len(counts):
            return self.get_all(table, wanted)
        cursor = self._store.write.cursor(table)
        found: list[bytes] = []
        for count in counts:
            end = len(found) + count
            if cursor.set_key(wanted[len(found)]):
                found += islice(cursor.iternext(keys=False), count)
            if len(found) != end or cursor.key() != wanted[end - 1]:
                raise ImpossibleState("rows are missing that others refer to")
        return found

    def entries(self, table: lmdb._Database) -> int:
        """Number of rows in a table; costs next to nothing."""
        return self._store.write.stat(table)["entries"]

    def has_rows(self, table: lmdb._Database) -> bool:
        return self.entries(table) > 0

    def cursor(self, table: lmdb._Database) -> lmdb.Cursor[bytes]:
        """A cursor, for reading only."""
        return self._store.write.cursor(table)

    def view(self) -> View:
        """A view of the state so far."""
        return View(self._store.write, self.tables, self._store.write_deferred)

    def defer(self, write: Callable[[], None]) -> None:
        """Has `write` called once, before the commit or a view's `catch_up`. Its writes must be `uncounted`."""
        self._store.deferred[write] = None

    @contextmanager
    def uncounted(self) -> Iterator[None]:
        """Keeps writes out of the digest and `written_rows`, since replicas make them at different entries.

        The rows must follow from counted writes alone. A verification compares them as it does all others.
        """
        counted = self._hash.copy(), self.written_rows
        yield
        self._hash, self.written_rows = counted

    def put(self, table: lmdb._Database, key: bytes, value: bytes) -> None:
        self._store.write.put(key, value, db=table)
        self._hash.update(self._tags[table] + key + value)
        self.written_rows += 1

    def put_each(self, table: lmdb._Database, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Like `put` for each row, with the same digest, in a third of the time."""
        self._store.write.cursor(table).putmulti(zip(keys, values, strict=True))
        self._hash.update(b"".join(chain.from_iterable(zip(repeat(self._tags[table]), keys, values))))
        self.written_rows += len(keys)

    def put_many(
        self, table: lmdb._Database, keys: Sequence[bytes], values: Sequence[bytes], *, append: bool = False
    ) -> None:
        """`append`: the keys ascend and come after all there are, which is cheaper. Raises ImpossibleState if not."""
        _, added = self._store.write.cursor(table).putmulti(zip(keys, values, strict=True), append=append)
        if added != len(keys):
            raise ImpossibleState(f"{len(keys) - added} of {len(keys)} rows could not be put in order")
        self._count(table, b"+", b"".join(keys), b"".join(values))
        self.written_rows += len(keys)

    def put_same(self, table: lmdb._Database, keys: Sequence[bytes], value: bytes) -> None:
        """One value for all keys."""
        self._store.write.cursor(table).putmulti(zip(keys, repeat(value)))
        self._count(table, b"=", b"".join(keys), value)
        self.written_rows += len(keys)

    def delete(self, table: lmdb._Database, key: bytes) -> bool:
        """Whether there was such a row."""
        deleted = self._store.write.delete(key, db=table)
        if deleted:
            self._count(table, b"-", key, b"")
            self.written_rows += 1
        return deleted

    def delete_many(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        """Deletes rows that must exist. Raises ImpossibleState when one does not."""
        cursor = self._store.write.cursor(table)
        for key in keys:
            if not cursor.set_key(key):
                raise ImpossibleState("a row to delete is missing")
            cursor.delete()
        self._count(table, b"-", b"".join(keys), b"")
        self.written_rows += len(keys)

    def delete_adjacent(self, table: lmdb._Database, keys: Sequence[bytes]) -> None:
        """Like delete_many, for ascending keys with no other between them: each delete finds the next in place."""
        cursor = self._store.write.cursor(table)
        if not cursor.set_key(keys[0]):
            raise ImpossibleState("a row to delete is missing")
        delete = cursor.delete
        for _ in range(len(keys) - 1):
            delete()
        if cursor.key() != keys[-1]:
            raise ImpossibleState("rows to delete are not neighbours")
        delete()
        self._count(table, b"-", b"".join(keys), b"")
        self.written_rows += len(keys)

    def _count(self, table: lmdb._Database, kind: bytes, keys: bytes, values: bytes) -> None:
        update = self._hash.update
        update(self._tags[table] + kind)
        update(keys)
        update(values)


def has_at_least(writer: Writer, table: lmdb._Database, prefix: bytes, count: int) -> bool:
    """Whether at least `count` keys of the table, 1 or more, begin with this. A thousand take a tenth of a ms."""
    cursor = writer.cursor(table)
    if not cursor.set_range(prefix):
        return False
    return next(islice(cursor.iternext(values=False), count - 1, None), b"").startswith(prefix)
