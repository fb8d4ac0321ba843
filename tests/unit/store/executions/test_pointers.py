"""Reading the pointers of scattered executions takes bounded memory."""

import tracemalloc
from contextlib import closing
from pathlib import Path

from raftsched.store import arrays
from raftsched.store.environment import Store
from raftsched.store.executions.pointers import PAGE_IDS, Pointers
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
