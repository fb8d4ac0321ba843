"""The table of jobs behaves like a dict of whole rows, whether its rows are stored whole or split."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.store import arrays, id_columns, keys
from raftsched.store.environment import Store
from raftsched.store.jobs import job_table
from raftsched.store.jobs.job_heads import JobHeads
from raftsched.store.writer import Writer
from tests.unit.store.jobs.job_changes import append, change_some, check_reads


@pytest.fixture
def writer(tmp_path: Path) -> Iterator[Writer]:
    store = Store(tmp_path, map_size=1 << 28, durable=False)
    yield Writer(store)
    store.close()


@pytest.mark.parametrize("seed", range(5))
def test_any_changes_match_a_dict_and_leave_nothing_behind(writer: Writer, seed: int) -> None:
    chance = random.Random(seed)
    model, following = append(writer, 1, 150, as_whole_rows=True), 151
    check_reads(writer, model, id_columns.pack_id_range(140, 20))
    for _ in range(60):
        model |= append(writer, following, count := chance.choice((1, 1, 1, 2, 32, 70)))
        following += count
        change_some(writer, model, chance)
        check_reads(writer, model, [keys.pack_id(chance.randrange(following + 40)) for _ in range(30)])
    job_table.delete(writer, sorted(model))
    assert job_table.count(writer) == writer.entries(writer.tables.job_heads) == 0


def test_a_surviving_job_keeps_only_its_own_entry(writer: Writer) -> None:
    job_table.delete(writer, list(append(writer, 1, 100))[1:])
    assert [len(page) for _, page in writer.cursor(writer.tables.job_heads)] == [job_table.ENTRY_BYTES]


@pytest.mark.parametrize(("at_once", "per_page"), [(1, 90), (500, 120)])
def test_new_jobs_fill_the_pages_of_the_database(writer: Writer, at_once: int, per_page: int) -> None:
    for first in range(1, 3_001, at_once):
        append(writer, first, at_once)
    assert writer.view().txn.stat(writer.tables.job_heads)["leaf_pages"] <= 3_000 / per_page


def test_missing_jobs_and_missing_heads_are_errors(writer: Writer) -> None:
    append(writer, 1, 40)
    with pytest.raises(ImpossibleState):
        JobHeads(writer, arrays.ints([41]))
    writer.delete(writer.tables.job_heads, keys.pack_id(32))
    with pytest.raises(StoreCorrupt):
        job_table.get(writer, keys.pack_id(33))
    with pytest.raises(StoreCorrupt):
        JobHeads(writer, arrays.ints([33]))
    with pytest.raises(StoreCorrupt):
        list(job_table.scan(writer))
