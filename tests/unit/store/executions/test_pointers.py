"""Reading the pointers of scattered executions takes bounded memory, and a checkpoint loses no change."""

import tracemalloc
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.store import arrays
from raftsched.store.environment import Store
from raftsched.store.executions.pointers import FEWEST_ENTRIES, PAGE_IDS, Pointers
from raftsched.store.writer import Writer


def test_a_backlog_with_a_page_for_each_execution_is_read_in_parts(tmp_path: Path) -> None:
    with closing(Store(tmp_path, map_size=1 << 26)) as store:
        pointers, ids = Pointers(Writer(store)), arrays.id_range(1, 3_000) * (PAGE_IDS + 1)
        pointers.put_in_pages(ids, ids + 7)
        tracemalloc.start()
        try:
            found = pointers.get_many(ids[::-1])
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert found.tolist() == (ids[::-1] + 7).tolist()
    assert peak_bytes < 6 << 20


@pytest.mark.parametrize("logged_before", [0, 10])
def test_a_checkpoint_also_takes_the_last_entries_which_are_never_logged(tmp_path: Path, logged_before: int) -> None:
    ids = arrays.id_range(1, FEWEST_ENTRIES)
    with closing(Store(tmp_path, map_size=1 << 26)) as store:
        pointers = Pointers(writer := Writer(store))
        pointers.put_in_pages(ids, ids + 1_000)
        if logged_before:
            pointers.change(ids[:logged_before], ids[:logged_before] + 2_000)
            assert writer.has_rows(store.tables.pointer_log)
        rows_before = writer.written_rows
        pointers.change(ids, ids + 3_000)
        assert pointers.needs_checkpoint
        assert writer.written_rows == rows_before
        assert sorted(pointers.checkpoint()) == [*ids + 1_000, *ids[:logged_before] + 2_000]
        assert not writer.has_rows(store.tables.pointer_log)
        assert pointers.get_many(ids).tolist() == pointers.in_pages(ids).tolist() == (ids + 3_000).tolist()
