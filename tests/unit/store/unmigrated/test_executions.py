"""Executions that the sealed code has stored as rows and as columns are read, and removed as that code removes them."""

import random
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.node.conversion.archive import sealed_module
from raftsched.store import arrays, keys, rows
from raftsched.store.environment import Store
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.attempt_rows import AttemptRow
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.unmigrated import columns
from raftsched.store.unmigrated.columns import CHUNK, STATE_BYTES, Segment
from raftsched.store.unmigrated.executions import FEWEST_IN_COLUMNS, UnmigratedReader, remove
from raftsched.store.writer import Writer
from tests.soak import seeds
from tests.unit.store.support import sealed_writer

LAST = 5 * CHUNK
STATES = [bytes((number,)) * STATE_BYTES for number in range(3)]


def old_writer(writer: Any) -> Any:
    return sealed_module("store.earlier.executions").GroupWriter(writer)


def segment(first: int, count: int, rng: random.Random, *, error_bytes: int = 0) -> Any:
    """Returns a segment of the sealed code. Each of its columns has one value for all, or one for each."""

    def column(width: int) -> bytes:
        return rng.randbytes(width * rng.choice((1, count)))

    errors = [f"error {at}: {rng.randbytes(error_bytes).hex()}" for at in range(count)]
    texts = sealed_module("store.executions.similar_texts")
    extra = rng.randbytes(rows.EXECUTION_EXTRA.size) + texts.pack(errors) if error_bytes else b""
    pieces = rng.randbytes(8 * count), column(8), column(16), rng.choice(STATES), column(16), extra
    return sealed_module("store.earlier.columns").Segment(first, count, *pieces)


def write_segments(directory: Path, *segments: Any) -> dict[bytes, bytes]:
    """Stores them in turn, so that later ones replace parts of earlier ones. Returns the resulting rows."""
    with sealed_writer(directory) as writer:
        for one in segments:
            old_writer(writer).put_groups([one])
    return {key: row for one in segments for key, row in one.items()}


def check_reads(reader: UnmigratedReader, expected: dict[bytes, bytes], rng: random.Random) -> None:
    ordered, start = sorted(expected.items()), keys.pack_id(rng.randint(0, LAST))
    assert list(reader.scan()) == ordered
    assert list(reader.scan(start)) == [item for item in ordered if item[0] >= start]
    assert reader.has_any == bool(expected)
    ids = arrays.ints([*rng.choices(range(2 * LAST), k=20), *range(first := rng.randint(0, LAST), first + 100)])
    asked = arrays.as_keys(ids)
    assert reader.batch(ids).items() == [(key, expected[key]) for key in asked if key in expected]
    assert [*map(reader.get, asked)] == [*map(expected.get, asked)]
    newest = max((key for key in expected if key <= start), default=keys.NO_EXECUTION)
    assert reader.newest_until(keys.unpack_id(start)) == keys.unpack_id(newest)


@pytest.mark.parametrize("seed", seeds(10, 200))
def test_reads_are_right_and_removals_make_the_writes_of_the_previous_release(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    counts = rng.choices((1, 3, 20, CHUNK, 150), k=15)
    segments = [segment(rng.randint(1, LAST), count, rng, error_bytes=rng.choice((0, 0, 9, 120))) for count in counts]
    expected = write_segments(tmp_path / "live", *segments)
    shutil.copytree(tmp_path / "live", tmp_path / "previous")
    with closing(Store(tmp_path / "live", durable=False)) as store, sealed_writer(tmp_path / "previous") as previous:
        writer = Writer(store)
        for count in (*rng.choices((1, 3, 30, CHUNK), k=12), 0):
            check_reads(UnmigratedReader(writer), expected, rng)
            first = rng.randint(0, LAST)
            some = rng.choice((range(first, first + count), rng.choices(range(LAST), k=count)))
            ids = arrays.ints([*some] if count else [*range(2 * LAST)])
            gone = [(key, expected.pop(key)) for key in sorted(expected.keys() & arrays.as_keys(ids))]
            assert remove(writer, ids).items() == old_writer(previous).remove(ids).items() == gone
            assert (writer.take_digest(), writer.written_rows) == (previous.take_digest(), previous.written_rows)
        assert not UnmigratedReader(writer).has_any


def test_a_short_remainder_of_a_segment_becomes_rows(tmp_path: Path) -> None:
    write_segments(tmp_path, segment(CHUNK, CHUNK, random.Random(1)))
    with closing(Store(tmp_path)) as store:
        writer, tables = Writer(store), (store.tables.executions, store.tables.execution_columns)
        remove(writer, arrays.id_range(CHUNK + FEWEST_IN_COLUMNS, CHUNK))
        assert [*map(writer.entries, tables)] == [0, 1]
        remove(writer, arrays.ints([CHUNK]))
        assert [*map(writer.entries, tables)] == [FEWEST_IN_COLUMNS - 1, 0]


def test_the_reader_of_all_executions_finds_them_with_their_results(tmp_path: Path) -> None:
    expected = write_segments(tmp_path, segment(10, 20, random.Random(1)))
    with closing(Store(tmp_path)) as store:
        store.put(store.tables.results, first := keys.pack_id(10), b"done")
        store.commit()
        with store.read() as view:
            reader = ExecutionReader(view)
            assert reader.get_all([*expected]) == [*expected.values()]
            assert (reader.result(first), reader.result_bytes(first)) == (b"\0done", 5)
            assert (reader.result(keys.pack_id(11)), reader.result_bytes(keys.pack_id(11))) == (b"", 0)
            with pytest.raises(ImpossibleState, match="1 executions are missing"):
                reader.get_all([keys.pack_id(9), first])


def test_attempts_that_are_shared_as_segments_are_read_and_forgotten(tmp_path: Path) -> None:
    failed = segment(CHUNK, 20, random.Random(1), error_bytes=9)
    common = AttemptRow(0, 2, 0, 0, 0, "worker", "ValueError", "", 0)
    with sealed_writer(tmp_path) as previous:
        sealed_module("store.executions.shared_attempts").add_segments(previous, common, [failed])
    expected = {keys.unpack_id(key): [shared_attempts.attempt_of(common, row)] for key, row in failed.items()}
    with closing(Store(tmp_path)) as store:
        writer = Writer(store)
        for gone in ([], [CHUNK, CHUNK + 5, CHUNK + 7], [*failed.ids]):
            shared_attempts.forget(writer, [*map(keys.pack_id, gone)])
            expected |= {execution: [] for execution in gone}
            assert {one: [*shared_attempts.newest_first(writer, one)] for one in expected} == expected
            assert shared_attempts.count(writer) == sum(map(len, expected.values()))
        assert not writer.entries(store.tables.shared_attempts)


def test_adjacent_segments_with_one_state_are_joined_within_a_chunk() -> None:
    whole = Segment(CHUNK - 20, 30, random.Random(1).randbytes(8 * 30), bytes(8), bytes(16), STATES[0], bytes(16), b"")
    parts = whole.part(whole.first, CHUNK - 5), whole.part(CHUNK - 5, CHUNK), whole.part(CHUNK, whole.end)
    assert columns.joined(parts) == [whole.part(whole.first, CHUNK), parts[2]]


@pytest.mark.parametrize("cut", [1, 20, 100])
def test_a_corrupt_chunk_raises(cut: int) -> None:
    value = columns.pack([segment(0, 20, random.Random(1))])
    assert len(value) > 100
    for corrupt in (value[:-cut], value + bytes(cut)):
        with pytest.raises(StoreCorrupt, match="contradicts its headers"):
            columns.unpack(0, corrupt)
