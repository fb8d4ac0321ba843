"""Each way of reading a large value first asks the kernel for exactly its pages."""

import ctypes
import random
from collections.abc import Callable, Iterator
from contextlib import closing
from mmap import PAGESIZE
from pathlib import Path

import lmdb
import pytest

from raftsched.store import cursors
from raftsched.store.environment import Reads, Store, Table
from raftsched.store.files import large_values
from raftsched.store.files.pages import ADVICE_BYTES
from raftsched.store.writer import Writer

LARGE = random.Random(0).randbytes(300_000)
ROWS = {b"a": b"small", b"b": LARGE, b"c": b""}


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(Store(tmp_path)) as made:
        Writer(made).put_many(made.tables.payloads, [*ROWS], [*ROWS.values()])
        made.commit()
        yield made


@pytest.fixture
def requested(monkeypatch: pytest.MonkeyPatch) -> bytearray:
    """The content of the memory for which the kernel has accepted advice."""
    content, madvise = bytearray(), large_values._madvise

    def record(address: int, size: int, advice: int) -> None:
        assert (madvise(address, size, advice), size <= ADVICE_BYTES) == (0, True)
        content.extend(ctypes.string_at(address, size))

    monkeypatch.setattr(large_values, "_madvise", record)
    return content


@pytest.mark.parametrize(
    "read",
    [
        lambda reads, table: {key: reads.get(table, key) for key in ROWS},
        lambda reads, table: dict(reads.get_many(table, [b"missing", *ROWS])),
        lambda reads, table: dict(iter(reads.cursor(table))),
        lambda reads, table: dict(reads.cursor(table).iterprev()),
        lambda reads, table: dict(zip(ROWS, reads.cursor(table).iternext(keys=False), strict=True)),
    ],
)
def test_a_large_value_is_requested_once(
    store: Store, requested: bytearray, read: Callable[[Reads, Table], object]
) -> None:
    """After an update of py-lmdb, this fails until large_values.py has been checked against its source."""
    with store.read() as view:
        for reads in (view, Writer(store)):
            requested.clear()
            assert read(reads, store.tables.payloads) == ROWS
            assert requested.endswith(LARGE)
            assert len(requested) < len(LARGE) + PAGESIZE


@pytest.mark.parametrize("is_known_build", [True, False])
def test_a_part_equals_a_slice(store: Store, monkeypatch: pytest.MonkeyPatch, is_known_build: bool) -> None:
    if not is_known_build:
        monkeypatch.setattr(large_values, "_KNOWN_CURSOR", None)
    cursor = large_values.of(Writer(store).cursor(store.tables.payloads))
    for key, value in ROWS.items():
        assert cursor.set_key(key)
        assert cursor.size() == len(value)
        for start, stop in ((0, 3), (5_000, 20_000), (299_990, 10**9), (10**9, 10**10), (7, 2)):
            assert cursor.part(start, stop) == value[start:stop]


def test_a_part_follows_writes_and_ends_with_its_transaction(store: Store) -> None:
    writer = Writer(store)
    cursor = large_values.of(writer.cursor(store.tables.payloads))
    assert cursor.set_key(b"b")
    writer.put(store.tables.payloads, b"b", b"new" * 200_000)
    assert cursor.part(599_997, 700_000) == b"new"
    store.abort()
    with pytest.raises(lmdb.Error):
        cursor.part(0, 3)


def test_a_view_counts_each_value_once_and_heads_request_nothing(store: Store, requested: bytearray) -> None:
    with store.read() as view:
        heads = cursors.heads_with_prefix(view.cursor(view.tables.payloads), b"b", 4)
        assert ([*heads], requested) == ([(b"b", LARGE[:4])], b"")
        view.get(view.tables.payloads, b"b")
        view.get_many(view.tables.payloads, [b"b"])
        assert view.read_bytes == len(LARGE)
