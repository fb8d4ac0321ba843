"""The executions as rows and as columns: whatever is written in whatever way, what is read is what was written last."""

import random
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.store import id_columns, keys, rows
from raftsched.store.unmigrated import columns, groups
from raftsched.store.unmigrated.executions import FEWEST_IN_COLUMNS, GroupReader, GroupWriter
from raftsched.store.environment import Store
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.writer import Writer

LAST = 5 * columns.CHUNK
STATES = [bytes((number,)) * columns.STATE_BYTES for number in range(3)]


class Kept:
    """A store, and what it should hold."""

    def __init__(self, directory: Path) -> None:
        self.store = Store(directory)
        self.executions = GroupWriter(Writer(self.store))
        self.rows: dict[int, bytes] = {}

    def put_rows(self, numbers: list[int], rng: random.Random) -> None:
        row_of = {number: random_row(rng) for number in numbers}
        self.executions.put_many([keys.pack_id(number) for number in numbers], [row_of[number] for number in numbers])
        self.rows |= row_of

    def put_segment(self, first: int, count: int, rng: random.Random) -> None:
        """Writes a segment, as firing does."""
        jobs = rng.randbytes(8 * count)
        alike = rng.randbytes(24)
        heads = [alike if rng.random() < 0.9 else rng.randbytes(24) for _ in range(count)]
        one = columns.segment(first, jobs, heads, rng.choice(STATES))
        self.executions.put_groups([one])
        self.rows |= {
            number: jobs[8 * at : 8 * at + 8] + heads[at] + one.state + columns.NO_TIMES
            for at, number in enumerate(range(first, first + count))
        }

    def change(self, runs: list[tuple[int, int]], rng: random.Random) -> None:
        """Gives existing executions another state and other times, as leasing and acknowledging do."""
        state = rng.choice(STATES)
        changed = []
        for one in self.executions.find(runs):
            times = rng.randbytes(16) * one.count if rng.random() < 0.5 else rng.randbytes(16 * one.count)
            changed.append(one.with_state(state, times))
            for at, number in enumerate(range(one.first, one.end)):
                row = self.rows[number]
                self.rows[number] = row[:32] + state + times[16 * at : 16 * at + 16] + row[rows.EXECUTION_BYTES :]
        self.executions.put_groups(changed)

    def remove(self, numbers: list[int]) -> None:
        there = sorted(number for number in set(numbers) if number in self.rows)
        if there:
            self.executions.delete([keys.pack_id(number) for number in there])
        for number in there:
            del self.rows[number]

    def check(self, rng: random.Random) -> None:
        wanted = sorted((keys.pack_id(number), row) for number, row in self.rows.items())
        assert list(self.executions.scan()) == wanted
        start = keys.pack_id(rng.randint(0, LAST))
        assert list(self.executions.scan(start)) == [item for item in wanted if item[0] >= start]
        asked = [keys.pack_id(rng.randint(0, LAST)) for _ in range(20)]
        there = dict(wanted)
        assert self.executions.get_many(asked) == [(number, there[number]) for number in asked if number in there]
        assert self.executions.get(asked[0]) == there.get(asked[0])
        runs = [(rng.randint(0, LAST), rng.randint(0, 100)) for _ in range(3)]
        found = self.executions.find(runs)
        numbers = [number for first, count in runs for number in range(first, first + count) if number in self.rows]
        assert id_columns.unpack_ids(groups.ids(found)) == tuple(numbers)
        assert groups.rows_of(found) == [self.rows[number] for number in numbers]


def random_row(rng: random.Random) -> bytes:
    row = rng.randbytes(32) + rng.choice(STATES) + (columns.NO_TIMES if rng.random() < 0.5 else rng.randbytes(16))
    return row if rng.random() < 0.7 else row + rng.randbytes(rng.choice((24, 40)))


@pytest.mark.suite("long")
@settings(max_examples=60, deadline=None)
@given(seed=st.integers(0, 1 << 32))
def test_what_is_read_is_what_was_written_last(seed: int) -> None:
    rng = random.Random(seed)
    with tempfile.TemporaryDirectory() as directory:
        kept = Kept(Path(directory))
        for _ in range(30):
            first, count = rng.randint(0, LAST), rng.choice((1, 3, columns.CHUNK, rng.randint(1, 200)))
            some = rng.sample(range(LAST), min(count, 20))
            match rng.randrange(4):
                case 0:
                    kept.put_segment(first, count, rng)
                case 1:
                    kept.put_rows(some, rng)
                case 2:
                    kept.change([(first, count)], rng)
                case 3:
                    kept.remove([*range(first, first + count)] if rng.random() < 0.5 else some)
            kept.check(rng)
        kept.store.close()


def stored(kept: Kept) -> tuple[int, int]:
    """Returns the numbers of stored rows and of stored chunks."""
    tables = kept.store.tables
    counts = [kept.store.write.stat(table)["entries"] for table in (tables.executions, tables.execution_columns)]
    return counts[0], counts[1]


def test_consecutive_executions_in_one_state_form_one_segment_however_they_are_written(tmp_path: Path) -> None:
    kept, rng = Kept(tmp_path), random.Random(1)
    one = columns.segment(0, rng.randbytes(8 * columns.CHUNK), [bytes(24)] * columns.CHUNK, STATES[0])
    numbers = rng.sample(range(columns.CHUNK), columns.CHUNK)
    rows_of = one.rows()
    kept.executions.put_many([keys.pack_id(number) for number in numbers], [rows_of[number] for number in numbers])
    assert kept.executions.find([(0, columns.CHUNK)]) == [one]
    assert len(columns.pack([one])) < 10 * columns.CHUNK
    assert stored(kept) == (0, 1)


def test_a_short_run_is_stored_as_rows(tmp_path: Path) -> None:
    kept, rng = Kept(tmp_path), random.Random(1)
    kept.put_segment(0, FEWEST_IN_COLUMNS - 1, rng)
    assert stored(kept) == (FEWEST_IN_COLUMNS - 1, 0)
    kept.put_segment(columns.CHUNK, columns.CHUNK, rng)
    assert stored(kept) == (FEWEST_IN_COLUMNS - 1, 1)
    # The remainder of a segment may be too short to stay in columns.
    kept.remove([*range(columns.CHUNK + 3, 2 * columns.CHUNK)])
    assert stored(kept) == (FEWEST_IN_COLUMNS + 2, 0)
    kept.check(rng)


def test_a_missing_execution_that_must_exist_raises(tmp_path: Path) -> None:
    kept, rng = Kept(tmp_path), random.Random(1)
    kept.put_segment(10, 5, rng)
    with pytest.raises(ImpossibleState, match="2 executions are missing"):
        kept.executions.segments([(10, 7)])
    with pytest.raises(ImpossibleState, match="1 executions are missing"):
        ExecutionReader(Writer(kept.store)).get_all([keys.pack_id(9), keys.pack_id(10)])
    assert kept.executions.get(keys.pack_id(15)) is None


def test_readers_see_what_is_committed(tmp_path: Path) -> None:
    kept, rng = Kept(tmp_path), random.Random(1)
    kept.put_segment(1, 100, rng)
    kept.store.commit()
    kept.put_segment(1, 100, rng)
    with kept.store.read() as view:
        assert len(list(GroupReader(view).scan())) == 100
        assert GroupReader(view).get(keys.pack_id(1)) != kept.rows[1]


@pytest.mark.parametrize("cut", [1, 20, 100])
def test_a_corrupt_chunk_raises(cut: int) -> None:
    value = columns.pack([columns.segment(0, bytes(8 * 20), [bytes(24)] * 20, STATES[0])])
    assert len(value) > 100
    for corrupt in (value[:-cut], value + bytes(cut)):
        with pytest.raises(StoreCorrupt, match="contradicts its headers"):
            columns.unpack(0, corrupt)
