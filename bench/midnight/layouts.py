"""Three ways to store executions, under the commands of a mixed midnight: python -m bench.midnight.layouts

Each sketch fires, leases and ends the same executions in LMDB, and hashes its writes for a digest. No sketch has jobs,
turns, an index or a feed, so the figures are the part of bench.midnight.state that a layout decides.
"""

import argparse
import hashlib
import random
import struct
import tempfile
import time
from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from itertools import zip_longest
from statistics import median

import lmdb

from bench.midnight.load import HANDLERS
from bench.midnight.state import HELD_LEASES, PACE_PER_S

COMMAND_SIZE = 1_000
LEASES_A_COMMIT = PACE_PER_S * 3 // 5 // COMMAND_SIZE
# An execution is its head (job, time, profile), its lease (session, token, time) and its outcome (status, times).
HEAD_BYTES, LEASE_BYTES, OUTCOME_BYTES = 32, 24, 17
ROW_BYTES = HEAD_BYTES + LEASE_BYTES + OUTCOME_BYTES
_key = struct.Struct(">Q").pack


class Layout(ABC):
    """`lease` returns the heads, and `end` tells whether all executions held the lease."""

    def __init__(self, directory: str) -> None:
        self._environment = lmdb.open(directory, map_size=1 << 34, max_dbs=4)
        self._tables = {name: self._environment.open_db(name.encode()) for name in ("executions", "heads", "blocks")}
        self._write = self._environment.begin(write=True)
        self._digest = hashlib.sha256()

    @abstractmethod
    def fire(self, ids: range, heads: Sequence[bytes]) -> None: ...

    @abstractmethod
    def lease(self, ids: Sequence[int], lease: bytes) -> list[bytes]: ...

    @abstractmethod
    def end(self, ids: Sequence[int], lease: bytes, outcomes: Sequence[bytes]) -> bool: ...

    def commit(self) -> None:
        self._write.commit()
        self._write = self._environment.begin(write=True)

    def close(self) -> None:
        self._write.abort()
        self._environment.close()

    def _get(self, table: str, numbers: Iterable[int]) -> list[bytes]:
        return [value for _, value in self._write.cursor(self._tables[table]).getmulti(map(_key, numbers))]

    def _put(self, table: str, numbers: Iterable[int], values: Sequence[bytes]) -> None:
        self._write.cursor(self._tables[table]).putmulti(zip(map(_key, numbers), values, strict=True))
        self._digest.update(b"".join(values))

    def _swap(self, ids: Sequence[int], width: int, start: int, fields: Sequence[bytes], each: int) -> list[bytes]:
        """Sets a field in records of which `each` share a key. Returns the records as they were."""
        numbers = sorted({execution // each for execution in ids})
        chunks = dict(zip(numbers, map(bytearray, self._get("executions", numbers)), strict=True))
        before, end = [], start + len(fields[0])
        for execution, field in zip(ids, fields, strict=True):
            chunk, at = chunks[execution // each], execution % each * width
            before.append(bytes(chunk[at : at + width]))
            chunk[at + start : at + end] = field
        self._put("executions", numbers, [*map(bytes, chunks.values())])
        return before


class Rows(Layout):
    """Each execution has a row, which every step rewrites."""

    def fire(self, ids: range, heads: Sequence[bytes]) -> None:
        self._put("executions", ids, [head.ljust(ROW_BYTES, b"\0") for head in heads])

    def lease(self, ids: Sequence[int], lease: bytes) -> list[bytes]:
        heads, rest = [row[:HEAD_BYTES] for row in self._get("executions", ids)], lease + bytes(OUTCOME_BYTES)
        self._put("executions", ids, [head + rest for head in heads])
        return heads

    def end(self, ids: Sequence[int], lease: bytes, outcomes: Sequence[bytes]) -> bool:
        kept = [row[:-OUTCOME_BYTES] for row in self._get("executions", ids)]
        self._put("executions", ids, [*map(bytes.__add__, kept, outcomes)])
        return {row[HEAD_BYTES:] for row in kept} == {lease}


class Chunks(Layout):
    """Neighbours share a key, and a step patches their records in place."""

    _EACH = 25

    def fire(self, ids: range, heads: Sequence[bytes]) -> None:
        rows = [head.ljust(ROW_BYTES, b"\0") for head in heads]
        chunks = [b"".join(rows[at : at + self._EACH]) for at in range(0, len(rows), self._EACH)]
        self._put("executions", range(ids.start // self._EACH, ids.stop // self._EACH), chunks)

    def lease(self, ids: Sequence[int], lease: bytes) -> list[bytes]:
        return [row[:HEAD_BYTES] for row in self._swap(ids, ROW_BYTES, HEAD_BYTES, [lease] * len(ids), self._EACH)]

    def end(self, ids: Sequence[int], lease: bytes, outcomes: Sequence[bytes]) -> bool:
        before = self._swap(ids, ROW_BYTES, HEAD_BYTES + LEASE_BYTES, outcomes, self._EACH)
        return {row[HEAD_BYTES:-OUTCOME_BYTES] for row in before} == {lease}


class Blocks(Layout):
    """Each command appends a block, and an execution has only a pointer to its latest block."""

    _EACH, _POINTER_BYTES = 125, 8

    def __init__(self, directory: str) -> None:
        super().__init__(directory)
        self._blocks = 0

    def fire(self, ids: range, heads: Sequence[bytes]) -> None:
        numbers = range(ids.start // self._EACH, ids.stop // self._EACH)
        self._put("heads", numbers, [b"".join(heads[at : at + self._EACH]) for at in range(0, len(ids), self._EACH)])
        self._put("executions", numbers, [bytes(self._EACH * self._POINTER_BYTES)] * len(numbers))

    def lease(self, ids: Sequence[int], lease: bytes) -> list[bytes]:
        self._append(ids, lease)
        return self._heads(ids)

    def end(self, ids: Sequence[int], lease: bytes, outcomes: Sequence[bytes]) -> bool:
        # Limits, the feed and the tallies need the profiles.
        self._heads(ids)
        pointers = {*self._append(ids, b"".join([lease, *outcomes]))}
        return all(block.startswith(lease) for block in self._get("blocks", map(int.from_bytes, pointers)))

    def _append(self, ids: Sequence[int], content: bytes) -> list[bytes]:
        self._blocks += 1
        self._put("blocks", [self._blocks], [content + struct.pack(f">{len(ids)}Q", *ids)])
        return self._swap(ids, self._POINTER_BYTES, 0, [_key(self._blocks)] * len(ids), self._EACH)

    def _heads(self, ids: Sequence[int]) -> list[bytes]:
        each, numbers = self._EACH, {execution // self._EACH for execution in ids}
        chunks = dict(zip(numbers, self._get("heads", numbers), strict=True))
        return [chunks[one // each][(at := one % each * HEAD_BYTES) : at + HEAD_BYTES] for one in ids]


def in_turns(count: int) -> list[int]:
    """The order in which executions are leased, when uneven tenants take turns, and so do their handlers."""
    chance = random.Random(1)
    tenants: defaultdict[int, defaultdict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
    for execution in range(count):
        tenants[int(1_000 ** chance.random())][chance.randrange(HANDLERS)].append(execution)
    return [*_alternating([_alternating(lanes.values()) for lanes in tenants.values()])]


def _alternating(parts: Iterable[Iterable[int]]) -> Iterator[int]:
    return (one for turn in zip_longest(*parts) for one in turn if one is not None)


def drain(layout: Layout, order: Sequence[int]) -> None:
    """Fires all, then leases and reports in turn, at the pace of bench.midnight.state."""
    starts = range(0, len(order), COMMAND_SIZE)
    for start in starts:
        ids = range(start, start + COMMAND_SIZE)
        layout.fire(ids, [_key(execution).ljust(HEAD_BYTES) for execution in ids])
    layout.commit()
    held: deque[tuple[list[int], bytes]] = deque()
    for number, start in enumerate(starts, 1):
        leased, lease = sorted(order[start : start + COMMAND_SIZE]), _key(number).ljust(LEASE_BYTES)
        assert layout.lease(leased, lease)[-1].startswith(_key(leased[-1]))
        held.append((leased, lease))
        while len(held) > (HELD_LEASES if number < len(starts) else 0):
            leased, lease = held.popleft()
            for half in (leased[: COMMAND_SIZE // 2], leased[COMMAND_SIZE // 2 :]):
                assert layout.end(half, lease, [bytes(OUTCOME_BYTES)] * len(half))
        if number % LEASES_A_COMMIT == 0 or number == len(starts):
            layout.commit()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--thousands", type=int, default=100, help="executions that are due, in thousands (100)")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    order = in_turns(arguments.thousands * COMMAND_SIZE)
    spent_s: defaultdict[type[Layout], list[float]] = defaultdict(list)
    for kind in (Rows, Chunks, Blocks) * arguments.rounds:
        with tempfile.TemporaryDirectory(prefix="raftsched-layouts-") as directory, closing(kind(directory)) as layout:
            began_s = time.process_time()
            drain(layout, order)
            spent_s[kind].append(time.process_time() - began_s)
    for kind, rounds_s in spent_s.items():
        print(f"{kind.__name__.lower()}: {median(rounds_s) * 1e6 / len(order):.1f} µs an execution")


if __name__ == "__main__":
    main()
