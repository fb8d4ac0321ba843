"""Prefetching asks for exactly the pages that lookups need, and only while they come from the disk."""

import os
import random
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.common import system
from raftsched.store import arrays, keys
from raftsched.store.environment import Store
from raftsched.store.files import prefetch
from raftsched.store.writer import Writer

PAGE_BYTES = os.sysconf("SC_PAGESIZE")
STORED = range(10, 24_000, 2)


def value_of(job: int) -> bytes:
    return b"<%d>" % job + bytes(PAGE_BYTES // 16)


class Disk:
    """Records the advised pages, and lets the test say how much was read: its files may be in memory."""

    def __init__(self, store: Store) -> None:
        self.store, self.writer, self.read_bytes = store, Writer(store), 0
        self._prefetcher = prefetch.Prefetcher(store.path / "data.mdb")
        self._pages: list[bytes] = []

    def advise(self, descriptor: int, start: int, size: int, _advice: int) -> None:
        self._pages += [os.pread(descriptor, PAGE_BYTES, at) for at in range(start, start + size, PAGE_BYTES)]

    def leaves_for(self, jobs: list[int], *, reads_bytes: int = 1 << 20, table: str = "payloads") -> list[bytes]:
        self._pages = []
        with self._prefetcher.batch(table, arrays.ints(jobs)):
            self.read_bytes += reads_bytes
        return self._leaves()

    def leaves_after(self, jobs: list[int], *, reads_bytes: int) -> list[bytes]:
        self._pages = []
        with self._prefetcher.scan("payloads") as next_keys:
            self.read_bytes += reads_bytes
            next_keys += map(keys.pack_id, jobs)
        return self._leaves()

    def leaves_for_later(self, jobs: list[int]) -> list[bytes]:
        self._pages = []
        self._prefetcher.for_later("payloads", arrays.ints(jobs))
        return self._leaves()

    def overflow_pages_for(self, jobs: list[int]) -> list[bytes]:
        self._pages = []
        with self.writer.prefetching(self.store.tables.payloads, arrays.ints(jobs)):
            self.read_bytes += 1 << 20
        return [page for page in self._pages if page[10] not in (1, 2)]

    def leaves_after_list(self, jobs: range, *, reads_bytes: int = 1 << 20) -> bytes:
        self._pages = []
        with self._prefetcher.list_page("payloads") as listed:
            self.read_bytes += reads_bytes
            listed += jobs
        return b"".join(self._leaves())

    def _leaves(self) -> list[bytes]:
        # The eleventh byte is the kind of page.
        return [page for page in self._pages if page[10] == 2]


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    with closing(Store(tmp_path)) as store:
        made, jobs = Disk(store), random.Random(0).sample(STORED, len(STORED))
        made.writer.put_many(store.tables.payloads, [*map(keys.pack_id, jobs)], [*map(value_of, jobs)])
        assert store.write.stat(store.tables.payloads)["depth"] > 2
        store.commit()
        monkeypatch.setattr(os, "posix_fadvise", made.advise)
        monkeypatch.setattr(system, "disk_read_bytes", lambda: made.read_bytes)
        yield made


@pytest.mark.parametrize("among", [STORED, STORED[3_000:3_400]])
def test_the_leaves_of_the_keys_are_prefetched_and_no_others(disk: Disk, among: range) -> None:
    jobs = [STORED[0], STORED[-1], *random.Random(1).choices(among, k=150)]
    disk.leaves_for(jobs)
    found = [{job for job in jobs if value_of(job) in leaf} for leaf in disk.leaves_for([1, 10**12, *jobs])]
    assert all(found)
    assert set().union(*found) == set(jobs)


def test_only_the_first_page_of_a_large_value_is_prefetched(disk: Disk) -> None:
    large = STORED[::300]
    for job in large:
        disk.writer.put(disk.store.tables.payloads, keys.pack_id(job), value_of(job) + bytes(3 * PAGE_BYTES))
    disk.store.commit()
    jobs = [1, *large[::2], STORED[7]]
    assert not disk.overflow_pages_for(jobs)
    found = [re.findall(rb"<(\d+)>", page) for page in disk.overflow_pages_for(jobs)]
    assert found == [[b"%d" % job] for job in large[::2]]


def test_a_dense_and_cold_list_prefetches_its_next_page(disk: Disk) -> None:
    assert value_of(1_190) in disk.leaves_after_list(range(1_000, 1_100))
    assert value_of(10) in disk.leaves_after_list(range(200, 100, -1))
    assert not disk.leaves_after_list(range(1_000, 2_000, 10))
    assert not disk.leaves_after_list(range(1_000, 1_100), reads_bytes=0)


def test_prefetching_lasts_while_batches_read_from_the_disk(disk: Disk) -> None:
    reads_bytes = [0, PAGE_BYTES, 1 << 20, 1 << 20, 0, 0]
    prefetched = [bool(disk.leaves_for([*STORED[::50]], reads_bytes=one)) for one in reads_bytes]
    assert prefetched == [False, False, False, True, True, False]


def test_an_unreadable_file_is_left_to_the_lookups_to_report(disk: Disk) -> None:
    disk.leaves_for([*STORED])
    data = disk.store.path / "data.mdb"
    with data.open("r+b") as file:
        file.seek(2 * PAGE_BYTES)
        file.write(random.Random(2).randbytes(data.stat().st_size))
    assert not disk.leaves_for([*STORED])


def test_a_scan_that_has_read_much_from_the_disk_prefetches_the_next_leaves(disk: Disk) -> None:
    assert not disk.leaves_after([256], reads_bytes=PAGE_BYTES)
    leaves = disk.leaves_after([256], reads_bytes=64 << 10)
    jobs = sorted(int(job) for leaf in leaves for job in set(re.findall(rb"<(\d+)>", leaf)))
    assert len(leaves) == 1 + prefetch.LEAVES_AHEAD
    # A leaf has at least six of the jobs, whose ids are even.
    assert set(jobs) >= set(range(256, 256 + 12 * prefetch.LEAVES_AHEAD, 2))


def test_a_lease_that_misses_a_few_pages_makes_the_next_fire_prefetch(disk: Disk) -> None:
    jobs = [*STORED[::50]]
    assert not disk.leaves_for_later(jobs)
    assert not any(disk.leaves_for(jobs, reads_bytes=64 << 10) for _ in range(2))
    assert disk.leaves_for_later(jobs)
    assert not disk.leaves_for_later(jobs), "the last attempt has read nothing from the disk"


def test_an_empty_table_has_nothing_to_prefetch(disk: Disk) -> None:
    assert not any(disk.leaves_for([*STORED], table="job_heads") for _ in range(2))
