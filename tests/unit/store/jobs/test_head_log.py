"""The log of heads changes no read, stays in proportion to the store, and saves the writes of pages."""

import gc
import random
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import count, pairwise
from pathlib import Path

import numpy as np
import pytest

from raftsched.common import system
from raftsched.model import levels
from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.checksums import coverage
from raftsched.store.environment import Store
from raftsched.store.files import prefetch
from raftsched.store.formats import format_of_level
from raftsched.store.jobs import head_log, job_table
from raftsched.store.jobs.head_index import Run
from raftsched.store.jobs.job_heads import JobHeads
from raftsched.store.meta.meta_keys import META_FORMAT
from raftsched.store.writer import Writer
from tests.unit.store.jobs.job_changes import WAYS, append, change_some, check_reads

FEWEST_JOBS = 1_000


@pytest.fixture(autouse=True)
def small_log(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {
        "FEWEST_JOBS": FEWEST_JOBS,
        "STEPS_PER_MERGE": 20,
        "ROW_ENTRIES": 5,
        "MOST_RUN_ROWS": 8,
    }.items():
        monkeypatch.setattr(head_log, name, value)


def open_store(path: Path, level: int = levels.HIGHEST) -> Store:
    store = Store(path, map_size=1 << 28, durable=False, any_level=True)
    writer = Writer(store)
    writer.put(writer.tables.meta, META_FORMAT, keys.pack_small_id(format_of_level(level)))
    writer.set_checksum_position(coverage.END)
    store.commit()
    return store


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(open_store(tmp_path)) as store:
        yield store


def fire(writer: Writer, jobs: list[int]) -> None:
    heads = JobHeads(writer, arrays.ints(jobs))
    heads.records["last_execution"] += 1
    heads.write()


def logged_rows(writer: Writer) -> int:
    return writer.entries(writer.tables.head_log)


@pytest.mark.parametrize("seed", range(4))
def test_the_writer_and_views_of_any_commit_match_a_dict_and_nothing_stays_behind(store: Store, seed: int) -> None:
    chance, writer, lengths = random.Random(seed), Writer(store), []
    model, following = append(writer, 1, 150, as_whole_rows=True) | append(writer, 151, 2_000), 2_151
    store.commit()
    committed = dict(model)
    with ExitStack() as stack:
        views = []
        for _ in range(120):
            model |= append(writer, following, count := chance.choice((1, 2, 32)))
            following += count
            change_some(writer, model, chance, (*WAYS, "arrays", "arrays"))
            asked = [keys.pack_id(chance.randrange(following + 40)) for _ in range(chance.choice((3, 200)))]
            check_reads(writer, model, asked)
            lengths.append(logged_rows(writer))
            if (roll := chance.random()) < 0.3:
                store.commit()
                committed = dict(model)
                views.append((stack.enter_context(store.read()), committed))
            elif roll < 0.35:
                store.abort()
                writer, model = Writer(store), dict(committed)
            if views and roll > 0.8:
                check_reads(*chance.choice(views), asked)
    assert any(later < earlier for earlier, later in pairwise(lengths))
    job_table.delete(writer, sorted(model))
    assert logged_rows(writer) == writer.entries(writer.tables.job_heads) == 0


@pytest.mark.parametrize("order", ["random", "ascending", "descending", "few"])
def test_an_endless_burst_keeps_the_log_and_its_memory_bounded(store: Store, order: str) -> None:
    writer, chance, jobs = Writer(store), random.Random(1), 24_000
    append(writer, 1, jobs)
    strided = [first + 1 + 40 * step for first in range(40) for step in range(jobs // 40)]
    ids = {"random": chance.sample(strided, jobs), "ascending": strided, "descending": strided[::-1]}
    ids["few"] = strided[:600:3] * 120
    longest = 0
    for start in range(0, jobs, 50):
        fire(writer, ids[order][start : start + 50])
        store.commit()
        longest = max(longest, logged_rows(writer) * head_log.ROW_ENTRIES)
    share = jobs // head_log.JOBS_PER_STEP
    assert share // 2 < longest < 2 * share
    gc.collect()
    assert sum(run.heads.jobs.size for run in store.lasting[Run].values()) <= longest
    assert JobHeads(writer, np.arange(1, jobs + 1))["last_execution"].sum() == sum(
        int.from_bytes(row[1:9]) for _, row in job_table.scan(writer)
    )


def test_a_page_is_written_once_for_several_changes(store: Store) -> None:
    writer, chance, jobs, pages = Writer(store), random.Random(1), 128_000, 0
    append(writer, 1, jobs)
    for _ in range(1_000):
        store.commit()
        fire(writer, chance.sample(range(1, jobs + 1), 50))
        pages += len({keys.unpack_id(key) // 128 for key in store.written[writer.tables.job_heads]})
    assert 0 < pages < 50_000 / 7


def test_small_stores_dense_batches_and_the_level_before_begin_no_log(store: Store, tmp_path: Path) -> None:
    writer = Writer(store)
    append(writer, 1, FEWEST_JOBS - 1)
    fire(writer, scattered := [*range(1, FEWEST_JOBS, 100)])
    append(writer, FEWEST_JOBS, 1)
    for jobs in ([7], [31, 32], [*range(1, FEWEST_JOBS, 10)]):
        fire(writer, jobs)
    assert not logged_rows(writer)
    fire(writer, scattered)
    assert logged_rows(writer)
    with closing(open_store(tmp_path / "held", levels.LOGGED_HEADS - 1)) as held:
        append(writer := Writer(held), 1, FEWEST_JOBS)
        fire(writer, scattered)
        assert not logged_rows(writer)


def test_the_busy_jobs_of_a_store_that_has_shrunk_leave_the_log(store: Store) -> None:
    model = append(writer := Writer(store), 1, FEWEST_JOBS)
    fire(writer, scattered := [*range(1, FEWEST_JOBS, 100)])
    job_table.delete(writer, [max(model)])
    assert logged_rows(writer)
    for _ in range(3):
        fire(writer, scattered)
    assert not logged_rows(writer)


def test_a_start_prefetches_a_log_that_comes_from_the_disk(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(head_log, "MOST_RUN_ROWS", prefetch.FEWEST_IDS)
    monkeypatch.setattr(head_log, "STEPS_PER_MERGE", 1 << 20)
    append(writer := Writer(store), 1, FEWEST_JOBS)
    for _ in range(100):
        fire(writer, [*range(1, FEWEST_JOBS, 100)])
    store.commit()
    store.abort()
    advised: list[int] = []
    monkeypatch.setattr(system, "disk_read_bytes", count(step=1 << 20).__next__)
    monkeypatch.setattr(system, "prefetch", lambda _descriptor, offset, _size: advised.append(offset))
    assert job_table.log_of(Writer(store))
    assert advised


def test_a_missing_row_is_corruption(store: Store) -> None:
    append(writer := Writer(store), 1, FEWEST_JOBS)
    fire(writer, [*range(1, FEWEST_JOBS, 100)])
    writer.delete(writer.tables.head_log, keys.pack_id(0))
    store.commit()
    store.abort()
    with store.read() as view, pytest.raises(StoreCorrupt, match="lacks 1 rows"):
        job_table.get(view, keys.pack_id(1))
