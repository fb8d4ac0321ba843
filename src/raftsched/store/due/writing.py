"""Changes the due index. Every change reads the chunks concerned as one array, edits it, and writes them back.

ranges.py defines entries, ranges and chunks.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise

import numpy as np

from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.due import ranges, reading
from raftsched.store.due.ranges import CHUNK_RANGES, DUE_RANGE, PACKED, RANGE_BYTES, Entries, Packed
from raftsched.store.due.reading import NEVER_MS
from raftsched.store.writer import Writer

# Makes a key as long as a range, so that it sorts after a range with that key.
_AFTER_KEY = b"\xff" * (RANGE_BYTES - keys.DUE_BYTES)
_CHUNK_BYTES = CHUNK_RANGES * RANGE_BYTES
_SHARD_ENDS = {keys.due_shard(shard): keys.due_shard(shard + 1) for shard in range(keys.SHARDS)}


class DueIndex:
    """The only writer of the due index. Callers must not add an entry that it already has.

    `put`, `put_new` and `remove` are staged, and written at the end of the command. The methods of this class see the
    staged changes, but the functions of reading.py do not.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._table = writer.tables.due
        # The staged changes: stored keys to remove, and then keys to add, with their types. Empty between commands.
        self._removed: set[bytes] = set()
        self._added: dict[bytes, bytes] = {}
        # The staged new one-offs, and their due times. Also empty between commands.
        self._new_jobs: list[int] = []
        self._new_due_ms: list[int] = []
        # Each shard's earliest due time, or NEVER_MS. Invariant: it is exact unless the shard's prefix is in `_stale`.
        self._first_ms = [NEVER_MS] * keys.SHARDS
        self._stale = set(_SHARD_ENDS)

    def contains(self, key: bytes) -> bool:
        if self._new_jobs:
            self.flush()
        return key in self._added or (key not in self._removed and reading.contains(self._writer, key))

    def next_due_ms(self, shards: Iterable[int]) -> int | None:
        """Returns the earliest due time in these shards; None if they are empty."""
        self.flush()
        due_ms = min(map(self._heads_ms().__getitem__, shards), default=NEVER_MS)
        return None if due_ms == NEVER_MS else due_ms

    def put(self, key: bytes, entry_type: bytes) -> None:
        self._added[key] = entry_type
        self._writer.written_rows += 1

    def remove(self, key: bytes) -> bool:
        """Removes the key, and returns whether it was in the index."""
        if not self.contains(key):
            return False
        if self._added.pop(key, None) is None:
            self._removed.add(key)
        self._writer.written_rows += 1
        return True

    def remove_many(self, named: Collection[bytes]) -> int:
        """Removes those of the keys that are in the index, and returns their number."""
        return len(self.take_named(named).jobs)

    def flush(self) -> None:
        if self._new_jobs:
            self.put_jobs(self._new_jobs, self._new_due_ms, rows.DUE_FIRST)
            self._new_jobs, self._new_due_ms = [], []
        if self._removed or self._added:
            self._flush_keys()

    def _flush_keys(self) -> None:
        if self._removed:
            self._extract(sorted(self._removed))
            self._removed.clear()
        if self._added:
            singles = np.array(
                sorted(key + entry_type + ranges.ONE_ENTRY for key, entry_type in self._added.items()), PACKED
            )
            self._insert(ranges.pack(*ranges.unpack(singles.view(DUE_RANGE))) if len(singles) > 1 else singles)
            self._added.clear()

    def put_jobs(self, jobs: Sequence[int] | Ints, due_ms: Sequence[int] | Ints, entry_type: bytes) -> None:
        """Adds jobs, each at its time. Any order is valid, but ascending ids need the least space."""
        if len(jobs) == 1:
            self.put(keys.due(int(jobs[0]), int(due_ms[0])), entry_type)
        elif len(jobs):
            self._put_many(arrays.ints(jobs), arrays.ints(due_ms), np.zeros(len(jobs), np.int64), entry_type)

    def put_new(self, jobs: list[int], due_ms: list[int]) -> None:
        """Adds new one-offs in order of id. Those that `take_new` removes in the same command are never stored."""
        self._new_jobs += jobs
        self._new_due_ms += due_ms

    def take_new(self, until_ms: int, limit: int) -> tuple[Ints, Ints] | None:
        """Removes the first `limit` jobs of `put_new` that are due by `until_ms`, and returns them with their times.

        Returns None if any other entry is due, since it may have to fire first.
        """
        self._flush_keys()
        if min(self._heads_ms()) <= until_ms:
            return None
        jobs, due_ms = np.array((self._new_jobs, self._new_due_ms), np.int64)
        order = due_ms.argsort(kind="stable")
        jobs, due_ms = jobs[order], due_ms[order]
        count = min(int(due_ms.searchsorted(until_ms, "right")), limit)
        self._new_jobs, self._new_due_ms = jobs[count:].tolist(), due_ms[count:].tolist()
        return jobs[:count], due_ms[:count]

    def put_retries(self, jobs: Ints, executions: Ints, due_ms: Ints) -> None:
        self._put_many(jobs, due_ms, executions, rows.DUE_RETRY)

    def take(self, shards: Iterable[int], until_ms: int, limit: int) -> Entries:
        """Removes the shards' first `limit` entries that are due by `until_ms`, and returns them in firing order."""
        self.flush()
        heads_ms = self._heads_ms()
        due_shards = [shard for shard in shards if heads_ms[shard] <= until_ms]
        if not (chunks := reading.oldest_chunks(self._writer, due_shards, b"", until_ms, limit)):
            return ranges.NO_ENTRIES
        stored = np.frombuffer(b"".join(chunks), DUE_RANGE)
        chosen = reading.oldest_among(stored, until_ms, limit)
        taken, rest = ranges.unpack(stored.take(chosen)), _without(stored.view(PACKED), chosen)
        if len(taken.jobs) > limit:
            taken, rest = taken.at(slice(limit)), ranges.merged(rest, ranges.pack(*taken.at(slice(limit, None))))
        self._rewrite({chunk[: keys.DUE_BYTES]: chunk for chunk in chunks}, rest)
        # The chunks were their shards' first, so what is left of them begins those shards.
        left = rest.view(DUE_RANGE)
        for shard, due_ms in left[["shard", "due_ms"]].take(arrays.run_starts(arrays.ints(left["shard"]))).tolist():
            self._first_ms[shard] = due_ms
            self._stale.discard(keys.due_shard(shard))
        return taken

    def take_named(self, named: Collection[bytes]) -> Entries:
        """Removes those of the keys that are in the index, and returns their entries in firing order."""
        self.flush()
        taken = ranges.unpack(self._extract(sorted(named)).view(DUE_RANGE))
        return taken.at(np.lexsort((taken.jobs, taken.executions, taken.due_ms)))

    def _heads_ms(self) -> list[int]:
        if not self._stale:
            return self._first_ms
        cursor = self._writer.cursor(self._table)
        while self._stale:
            prefix = self._stale.pop()
            has_rows = cursor.set_range(prefix) and cursor.key().startswith(prefix)
            self._first_ms[int.from_bytes(prefix)] = keys.due_ms_of(cursor.key()) if has_rows else NEVER_MS
        return self._first_ms

    def _put_many(self, jobs: Ints, due_ms: Ints, executions: Ints, entry_type: bytes) -> None:
        self._flush_keys()
        new = ranges.pack(jobs, due_ms, executions, arrays.ints(list(entry_type)).repeat(len(jobs)))
        # Numbers sort much faster than strings.
        fields = new.view(DUE_RANGE)
        order = np.lexsort([arrays.ints(fields[name]) for name in ("job", "execution", "due_ms", "shard")])
        self._insert(new.take(order))

    def _insert(self, new: Packed) -> None:
        """Adds sorted ranges. None of them can fall inside a stored range, because a range has no gaps."""
        chunks = self._chunks_for(new.tolist())
        self._rewrite(chunks, ranges.merged(np.frombuffer(b"".join(chunks.values()), PACKED), new))

    def _extract(self, named: Sequence[bytes]) -> Packed:
        """Removes and returns the entries with these sorted keys, which may be absent, repeated or arbitrary bytes."""
        chunks = self._chunks_for(named[: bisect_left(named, keys.due_shard(keys.SHARDS))])
        stored = np.frombuffer(b"".join(chunks.values()), PACKED)
        if not len(stored):
            return stored
        wanted = np.frombuffer(_AFTER_KEY.join(named) + _AFTER_KEY, PACKED)
        # A key can only be in the last range that begins at or before it.
        touched = arrays.distinct(np.maximum(stored.searchsorted(wanted) - 1, 0))
        taken, rest, is_named = stored.take(touched), _without(stored, touched), set(named).__contains__
        if not all(one.endswith(ranges.ONE_ENTRY) and is_named(one[: keys.DUE_BYTES]) for one in taken.tolist()):
            # Some ranges have entries that stay.
            entries = ranges.unpack(taken.view(DUE_RANGE))
            goes = np.fromiter(map(is_named, entries.due_keys()), np.bool_)
            if True not in goes.tobytes():
                return stored[:0]
            taken, rest = ranges.pack(*entries.at(goes)), ranges.merged(rest, ranges.pack(*entries.at(~goes)))
        self._rewrite(chunks, rest)
        return taken

    def _chunks_for(self, wanted: Sequence[bytes]) -> dict[bytes, bytes]:
        """Returns the chunks in which these sorted keys or ranges belong, by key and in key order.

        What precedes all chunks of its shard belongs in a new chunk, which is listed as b"" under the shard's prefix.
        """
        cursor, found, at = self._writer.checked_cursor(self._table), {}, 0
        while at < len(wanted):
            prefix = wanted[at][keys.DUE_SHARD]
            key, following = cursor.gap_around(wanted[at] + _AFTER_KEY)
            if key > prefix:
                found[key] = ranges.chunk_of(key, cursor.value())
            else:
                found[prefix] = b""
            at = bisect_left(wanted, min(following, _SHARD_ENDS[prefix]), at + 1)
        return found

    def _rewrite(self, chunks: dict[bytes, bytes], content: Packed) -> None:
        """Replaces the ranges of `chunks` with `content`. Each range goes to the last chunk whose key is not above it.

        A chunk that grows too large is split evenly. Chunks are never joined: small ones share pages anyway. Also,
        after the clock is set back, a scan goes through the index in key order over several commands, and would miss an
        entry that moved to a row with a lower key.
        """
        packed = content.tobytes()
        starts = (content.searchsorted(np.array(list(chunks), PACKED)) * RANGE_BYTES).tolist()
        deleted, written = [], []
        for (key, old), (start, stop) in zip(chunks.items(), pairwise([*starts, len(packed)]), strict=True):
            if (new := packed[start:stop]) == old:
                continue
            if not old or not new.startswith(key):
                self._stale.add(key[keys.DUE_SHARD])
                if old:
                    deleted.append(key)
            if len(new) > _CHUNK_BYTES:
                written += _split(new)
            elif new:
                written.append(new)
        if deleted:
            self._writer.delete_many(self._table, deleted)
        if written:
            size = keys.DUE_BYTES
            self._writer.put_many(self._table, [one[:size] for one in written], [one[size:] for one in written])


def _without(stored: Packed, indexes: Ints) -> Packed:
    is_dropped = np.zeros(len(stored), np.bool_)
    is_dropped[indexes] = True
    return stored.compress(~is_dropped)


def _split(packed: bytes) -> list[bytes]:
    count, parts = len(packed) // RANGE_BYTES, -(-len(packed) // _CHUNK_BYTES)
    size = -(-count // parts) * RANGE_BYTES
    return [packed[at : at + size] for at in range(0, len(packed), size)]
