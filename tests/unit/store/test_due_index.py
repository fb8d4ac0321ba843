"""The due index behaves like a sorted set of keys, also on rows that earlier releases wrote."""

import random
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from raftsched.node.conversion.archive import sealed_module
from raftsched.store import arrays, keys, rows
from raftsched.store.due import ranges, reading
from raftsched.store.due.ranges import CHUNK_RANGES, POSITION, RANGE_BYTES
from raftsched.store.due.writing import DueIndex
from raftsched.store.environment import Store
from raftsched.store.writer import Writer
from tests.soak import seeds
from tests.unit.state.support.due_entries import due_entries

# Times around this one contain bytes 0x00, 0x7f, 0x80 and 0xff, which a comparison of strings must not treat specially.
NOW_MS = 0x180_0080_0000
SHARDS = range(keys.SHARDS)


def open_store(path: Path) -> closing[Store]:
    return closing(Store(path, map_size=1 << 28, durable=False))


@pytest.fixture
def writer(tmp_path: Path) -> Iterator[Writer]:
    with open_store(tmp_path) as store:
        yield Writer(store)


class Comparison:
    """Makes random changes both to an index and to `entry_types`, the reference."""

    def __init__(self, writer: Writer, seed: int) -> None:
        self.writer, self.rng = writer, random.Random(seed)
        # It begins with the writer of rows that have one range each.
        self.index: DueIndex = sealed_module("store.earlier.due_rows").DueIndexOfLevel3(writer)
        self.entry_types: dict[bytes, bytes] = {}
        self.executions = count(1)

    def time_ms(self) -> int:
        return NOW_MS + self.rng.choice((-1, 0, 1, self.rng.randint(-300, 300)))

    def new_jobs(self) -> tuple[list[int], list[int]]:
        rng, same_ms = self.rng, self.time_ms()
        first = rng.choice((1, 1_900, 2_048, 1 << 40)) + rng.randrange(200)
        density, jitter = rng.choice((1, 0.5)), rng.choice((0, 0.1, 1))
        jobs = [job for job in range(first, first + rng.choice((1, 5, 200))) if rng.random() < density]
        timed = {job: self.time_ms() if rng.random() < jitter else same_ms for job in jobs}
        jobs = [job for job in jobs if keys.due(job, timed[job]) not in self.entry_types]
        if rng.random() < 0.2:
            rng.shuffle(jobs)
        return jobs, [timed[job] for job in jobs]

    def some_keys(self) -> list[bytes]:
        """Returns keys of entries, twice, and keys that differ from those in one byte."""
        present = self.rng.sample(list(self.entry_types), min(len(self.entry_types), self.rng.choice((1, 20))))
        at = self.rng.choice((0, 1, 2, 9, 10, 17, 18, 25))
        return present * 2 + [key[:at] + self.rng.randbytes(1) + key[at + 1 :] for key in present]

    def oldest(self, shards: list[int], start: bytes, until_ms: int, limit: int) -> list[bytes]:
        found = (key for key in self.entry_types if key[1] in shards and key[POSITION] >= start)
        return sorted((key for key in found if keys.due_ms_of(key) <= until_ms), key=lambda key: key[POSITION])[:limit]

    def bounds(self) -> tuple[list[int], int, int]:
        return self.rng.sample(SHARDS, self.rng.choice((10, 32))), self.time_ms(), self.rng.choice((0, 1, 7, 70, 150))

    def put_jobs(self) -> None:
        (jobs, due_ms), entry_type = self.new_jobs(), self.rng.choice((rows.DUE_FIRST, rows.DUE_TICK))
        self.index.put_jobs(jobs, due_ms, entry_type)
        self.entry_types.update(dict.fromkeys(map(keys.due, jobs, due_ms), entry_type))

    def put_retries(self) -> None:
        jobs, due_ms = self.new_jobs()
        executions = [next(self.executions) for _ in jobs]
        self.index.put_retries(arrays.ints(jobs), arrays.ints(executions), arrays.ints(due_ms))
        self.entry_types.update(dict.fromkeys(map(keys.due, jobs, due_ms, executions), rows.DUE_RETRY))

    def put_singly(self) -> None:
        for key in map(keys.due, *self.new_jobs()):
            self.entry_types[key] = self.rng.choice((rows.DUE_FIRST, rows.DUE_TICK))
            self.index.put(key, self.entry_types[key])

    def remove_singly(self) -> None:
        for key in self.some_keys():
            entry_type = self.entry_types.pop(key, None)
            assert self.index.contains(key) == self.index.remove(key) == (entry_type is not None)
            if entry_type and self.rng.random() < 0.3:
                self.entry_types[key] = entry_type
                self.index.put(key, entry_type)

    def take(self) -> None:
        shards, until_ms, limit = self.bounds()
        self.expect_taken(self.index.take(shards, until_ms, limit), self.oldest(shards, b"", until_ms, limit))

    def take_named(self) -> None:
        named = self.some_keys()
        self.expect_taken(
            self.index.take_named(named), sorted(self.entry_types.keys() & named, key=lambda key: key[POSITION])
        )

    def expect_taken(self, taken: ranges.Entries, expected: list[bytes]) -> None:
        assert taken.due_keys() == expected
        assert bytes(taken.entry_types.tolist()) == b"".join(map(self.entry_types.pop, expected))

    def check(self) -> None:
        shards, until_ms, limit = self.bounds()
        first_ms = min((keys.due_ms_of(key) for key in self.entry_types if key[1] in shards), default=None)
        assert self.index.next_due_ms(shards) == reading.first_ms(self.writer, shards) == first_ms
        assert reading.last_ms(self.writer) == max(map(keys.due_ms_of, self.entry_types), default=None)
        jobs = [
            key for key, entry_type in self.entry_types.items() if entry_type != rows.DUE_RETRY and key[1] in shards
        ]
        job_ms = min([until_ms, *map(keys.due_ms_of, jobs)])
        assert reading.only_retries_before_ms(self.writer, shards, until_ms) == job_ms
        assert due_entries(self.writer) == sorted(self.entry_types.items())
        for row in self.writer.cursor(self.writer.tables.due):
            assert len(ranges.chunk_of(*row)) <= CHUNK_RANGES * RANGE_BYTES
        start = self.rng.choice([b"", *self.some_keys()])[POSITION]
        found = reading.oldest(self.writer, shards, start, until_ms, limit)
        assert found.due_keys() == self.oldest(shards, start, until_ms, limit)
        found = ranges.unpack(reading.ranges_until(self.writer, 1, until_ms))
        assert found.due_keys() == self.oldest([1], b"", until_ms, len(self.entry_types))


def digest_after_random_changes(store: Store, seed: int, *, restarts: bool) -> bytes:
    both = Comparison(Writer(store), seed)
    for change in (both.put_jobs, both.put_singly) * (seed % 4):
        change()
    both.check()
    both.index = DueIndex(both.writer)
    changes = both.put_jobs, both.put_retries, both.put_singly, both.remove_singly, both.take, both.take_named
    for _ in range(25):
        for change in both.rng.choices(changes, k=3):
            change()
        both.check()
        if restarts:
            store.commit()
            both.index = DueIndex(both.writer)
    assert len(both.index.take(SHARDS, keys.MAX_MS, len(both.entry_types)).jobs) == len(both.entry_types)
    assert not both.writer.has_rows(store.tables.due)
    return both.writer.take_digest(keys.pack_id(both.writer.written_rows))


@pytest.mark.parametrize("seed", seeds(2, 40))
def test_random_changes_match_a_set_of_keys_whenever_a_replica_restarts(tmp_path: Path, seed: int) -> None:
    with open_store(tmp_path / "steady") as steady, open_store(tmp_path / "restarted") as restarted:
        expected = digest_after_random_changes(steady, seed, restarts=False)
        assert digest_after_random_changes(restarted, seed, restarts=True) == expected


@pytest.mark.parametrize(("step", "jitter_ms", "jobs_per_row"), [(1, 1, 1_000), (5, 1, 25), (5, 60_000, 25)])
def test_many_jobs_share_a_row_and_one_is_removed_by_few_writes(
    writer: Writer, step: int, jitter_ms: int, jobs_per_row: int
) -> None:
    index, jobs = DueIndex(writer), arrays.id_range(1, 50_000) * step
    due_ms = NOW_MS + jobs * 7_919 % jitter_ms
    index.put_jobs(jobs, due_ms, rows.DUE_TICK)
    assert writer.written_rows <= len(jobs) / jobs_per_row
    writer.written_rows = 0
    assert index.remove(keys.due(jobs.item(30_000), due_ms.item(30_000)))
    index.flush()
    assert writer.written_rows <= 3


@pytest.mark.parametrize(("chunks", "waits_for_the_job"), [(2, True), (20, False)])
def test_the_search_for_a_job_behind_retries_gives_up_at_an_earlier_time(
    writer: Writer, chunks: int, waits_for_the_job: bool
) -> None:
    index, count = DueIndex(writer), chunks * CHUNK_RANGES
    retries_ms, job_ms = arrays.id_range(NOW_MS, count), NOW_MS + count
    index.put_retries(arrays.ints([1] * count), arrays.id_range(1, count), retries_ms)
    index.put(keys.due(2, job_ms), rows.DUE_FIRST)
    index.flush()
    found_ms = reading.only_retries_before_ms(writer, SHARDS, keys.MAX_MS)
    assert found_ms == job_ms if waits_for_the_job else NOW_MS < found_ms < job_ms
