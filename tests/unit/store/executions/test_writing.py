"""The execution store against a dict: whatever is written, in whatever way, is what every reader then finds."""

import random
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest

from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.model.transitions import ExecutionState
from raftsched.node.conversion.archive import sealed_module
from raftsched.store import arrays, keys, rows
from raftsched.store.checksums import new_store
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.executions import blocks, cache, pointers, repacking, values
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.unmigrated.migration import open_executions
from raftsched.store.writer import Writer
from tests.soak import seeds
from tests.unit.store.support import NoEvents, sealed_writer

TABLES = (
    "execution_blocks",
    "block_references",
    "execution_pointers",
    "pointer_log",
    "execution_index",
    "executions",
    "execution_values",
)
ERRORS = ("", "no user 17\n  at line 1", "no user 4\n  at line 1", "größer\n\n", "x" * 4_000)
UNFINISHED = (ExecutionState.PENDING, ExecutionState.LEASED, ExecutionState.FAILED)


class Kept:
    """A store, and what it should hold."""

    def __init__(self, directory: Path, seed: int = 0) -> None:
        self.directory, self.rng = directory, random.Random(seed)
        self.rows: dict[int, bytes] = {}
        self.results: dict[int, bytes] = {}
        self.newest = 0
        self.writes_whole_blocks = False
        self.open_live()

    def open_live(self) -> None:
        self.store = Store(self.directory, durable=False)
        self.writer = Writer(self.store)
        self.restart()

    def restart(self) -> None:
        self.store.commit()
        self.store.abort()
        self.executions = open_executions(self.writer, NoEvents())

    @contextmanager
    def sealed(self, module: str, name: str) -> Iterator[Any]:
        """Lets this class of the sealed code write the executions, and yields the sealed writer."""
        self.store.commit()
        self.store.close()
        with sealed_writer(self.directory) as writer:
            self.executions = getattr(sealed_module(module), name)(writer, NoEvents())
            yield writer
        self.open_live()

    @contextmanager
    def as_whole_blocks(self) -> Iterator[None]:
        """Writes blocks with their results and errors inside, and then begins their repacking."""
        self.writes_whole_blocks = True
        with self.sealed("store.earlier.whole_blocks", "ExecutionsOfLevel4"):
            yield
            self.executions.checkpoint()
            self.executions.repacker.begin_migration()
        self.writes_whole_blocks = False

    def repack(self) -> None:
        while self.executions.repacker.has_work:
            self.executions.repacker.advance(5_000)

    def batch(self, ids: list[int], status: ExecutionState) -> ExecutionBatch:
        """Makes up new rows for these executions, and expects them from now on."""
        rng = self.rng
        for execution in ids:
            self.rows[execution] = rows.changed_execution(
                keys.pack_id(rng.getrandbits(20)).ljust(rows.EXECUTION_BYTES, b"\0"),
                status=bytes((status,)),
                ended_ms=rng.getrandbits(12),
                error=rng.choice(ERRORS) if rng.random() < 0.1 else None,
            )
        return ExecutionBatch.of_rows([*map(keys.pack_id, ids)], [self.rows[execution] for execution in ids])

    def new(self, count: int) -> ExecutionBatch:
        self.newest += count
        return self.batch([*range(self.newest - count + 1, self.newest + 1)], ExecutionState.PENDING)

    def succeed(self, ids: list[int]) -> None:
        results = [b"\1result of %d;" % execution * self.rng.choice((0, 1, 1, 5, 90, 300)) for execution in ids]
        self.executions.write(self.batch(ids, ExecutionState.SUCCEEDED), results)
        self.results |= dict(zip(ids, results, strict=True))

    def delete(self, ids: list[int]) -> None:
        self.executions.delete([*map(keys.pack_id, sorted(ids))])
        for execution in ids:
            del self.rows[execution]
            self.results.pop(execution, None)

    def step(self) -> None:
        rng, executions = self.rng, self.executions
        count = rng.choice((1, 3, 40, 600))
        some = rng.sample(sorted(self.rows), min(count, len(self.rows)))
        unfinished = [execution for execution in some if execution not in self.results]
        match rng.randrange(9) if unfinished else 0:
            case 0:
                executions.append(self.new(count))
            case 1:
                executions.write(self.batch(unfinished, rng.choice(UNFINISHED)))
            case 2:
                self.succeed(unfinished)
            case 3:
                self.delete(some)
            case 4:
                executions.compact(count)
            case 5 | 6 if not self.writes_whole_blocks and executions.repacker.has_work:
                executions.repacker.advance(10 * count)
            case _:
                for item in self.new(min(count, 50)).items():
                    executions.add(*item)
                for execution in (*some[:50], self.newest):
                    status = ExecutionState.SUCCEEDED if execution in self.results else rng.choice(UNFINISHED)
                    executions.put(*self.batch([execution], status).items()[0])

    def check_lookups(self, reader: ExecutionReader, rng: random.Random) -> list[int]:
        asked = [*rng.choices(range(self.newest + 9), k=rng.choice((1, 30, 300))), self.newest]
        found, exists = reader.find(arrays.ints(asked))
        assert found.items() == [(keys.pack_id(one), self.rows[one]) for one in asked if one in self.rows]
        assert exists.tolist() == [one in self.rows for one in asked]
        assert [reader.get(keys.pack_id(one)) for one in asked[:9]] == [self.rows.get(one) for one in asked[:9]]
        return asked

    def check(self, reader: ExecutionReader, rng: random.Random) -> None:
        asked = self.check_lookups(reader, rng)
        statuses = [self.rows[one][rows.EXECUTION_STATUS] if one in self.rows else 0 for one in asked]
        assert reader.statuses(arrays.ints(asked)).tolist() == statuses
        assert [reader.result(keys.pack_id(one)) for one in asked] == [self.results.get(one, b"") for one in asked]
        sizes = [len(self.results.get(one, b"")) for one in asked]
        assert [reader.result_bytes(keys.pack_id(one)) for one in asked] == sizes
        records = [self.rows[one][: rows.EXECUTION_BYTES] for one in asked if one in self.rows]
        assert reader.records(arrays.ints(asked)).rows() == records
        for until in (asked[0], keys.MAX_ID):
            assert reader.newest_until(until) == max((one for one in self.rows if one <= until), default=0)
        later = [(keys.pack_id(one), row) for one, row in sorted(self.rows.items()) if one >= asked[0]]
        assert list(reader.scan(keys.pack_id(asked[0]))) == later
        scanned = reader.scan(keys.pack_id(asked[0]), needs_tails=False)
        assert [key for key, _ in scanned] == [key for key, _ in later]

    def stored(self, *names: str) -> bytes:
        self.store.commit()
        return b"".join(
            key + row for name in names for key, row in self.writer.cursor(getattr(self.store.tables, name))
        )


@pytest.fixture
def kept(tmp_path: Path) -> Iterator[Kept]:
    made = Kept(tmp_path)
    yield made
    made.store.close()


def with_every_form(directory: Path, seed: int) -> Kept:
    """Returns a store that has executions in rows, in columns and in whole blocks."""
    kept = Kept(directory, seed)
    kept.store.close()
    unmigrated = kept.new(300)
    with sealed_writer(directory) as writer:
        old_writer = sealed_module("store.earlier.executions").GroupWriter(writer)
        old_writer.put_many(unmigrated.execution_keys(), unmigrated.rows())
    kept.open_live()
    assert kept.stored("executions")
    assert kept.stored("execution_columns")
    with kept.as_whole_blocks():
        for _ in range(20):
            kept.step()
            kept.executions.flush()
    new_store.add_checksums(kept.writer)
    kept.writer.take_digest()
    return kept


def run(directory: Path, seed: int, restart_share: float) -> tuple[bytes, bytes]:
    """Changes a store, then deletes all. Returns the digest and a content hash."""
    kept, own_rng = with_every_form(directory, seed), random.Random(restart_share)
    for _ in range(40):
        kept.step()
        kept.check_lookups(kept.executions, own_rng)
        kept.executions.flush()
        if own_rng.random() < restart_share:
            kept.check(kept.executions, own_rng)
            kept.restart()
            with kept.store.read() as view:
                kept.check(ExecutionReader(view), own_rng)
    kept.store.commit()
    hashes = kept.writer.take_digest(), content_hash(kept.writer.view())[0]
    kept.delete(list(kept.rows))
    assert not kept.stored(*TABLES, "execution_columns")
    kept.store.close()
    return hashes


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(3, 60))
def test_neither_restarts_nor_the_cache_change_what_is_stored_and_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(repacking, "FEWEST_BLOCKS", 3)
    undisturbed = run(tmp_path / "one", seed, restart_share=0)
    monkeypatch.setattr(cache, "MOST_SLOTS", 128)
    monkeypatch.setattr(cache, "MOST_TAIL_BYTES", 20_000)
    assert run(tmp_path / "other", seed, restart_share=0.25) == undisturbed


@pytest.mark.parametrize("seed", seeds(2, 60))
def test_every_form_is_changed_with_the_writes_of_the_previous_release(tmp_path: Path, seed: int) -> None:
    def change(kept: Kept, writer: Any) -> tuple[bytes, int]:
        before = writer.written_rows
        for _ in range(30):
            kept.step()
            kept.executions.flush()
        kept.delete(list(kept.rows)[::2])
        return writer.take_digest(), writer.written_rows - before

    live, previous = with_every_form(tmp_path / "live", seed), with_every_form(tmp_path / "previous", seed)
    with closing(live.store):
        with previous.sealed("store.earlier.migration", "MigratingExecutions") as writer:
            assert change(live, live.writer) == change(previous, writer)
        with closing(previous.store):
            assert live.stored(*TABLES, "execution_columns") == previous.stored(*TABLES, "execution_columns")


def test_the_cache_keeps_its_executions_when_it_grows_and_is_emptied_when_it_shrinks(kept: Kept) -> None:
    kept.newest = 3 * cache.KEPT_SLOTS - 50
    batch, held = kept.new(100), kept.executions.cache
    held.put(batch)
    held.fit(cache.KEPT_SLOTS, kept.newest)
    assert held.find(arrays.id_range(0, 4 * cache.KEPT_SLOTS))[0].items() == batch.items()
    held.fit(0, kept.newest)
    assert not held.find(batch.ids)[0]


def test_new_executions_do_not_evict_the_backlog_from_the_cache(kept: Kept) -> None:
    for _ in range(6):
        kept.executions.append(kept.new(100))
        kept.executions.cache.fit(kept.newest, kept.newest)
    assert len(kept.executions.cache.find(arrays.id_range(1, 600))[0]) == 600


def test_a_survivor_keeps_neither_the_results_nor_the_space_of_the_others(kept: Kept) -> None:
    kept.executions.append(kept.new(400))
    kept.succeed(list(kept.rows))
    survivor = min(one for one, result in kept.results.items() if 0 < len(result) + len(kept.rows[one]) - 87 < 20)
    kept.delete([one for one in kept.rows if one != survivor])
    kept.executions.compact(1_000)
    assert kept.stored(*TABLES).count(b"result of") == 1
    assert len(kept.stored(*TABLES)) < 300
    kept.check(ExecutionReader(kept.writer), kept.rng)


def test_scattered_changes_leave_the_pages_alone_until_each_has_several(kept: Kept) -> None:
    pages = 40
    kept.executions.append(kept.new(pages * pointers.PAGE_IDS))
    before = kept.stored("execution_pointers")
    for offset in range(1, pointers.ENTRIES_PER_PAGE + 1):
        assert kept.stored("execution_pointers") == before
        kept.executions.write(kept.batch([*range(offset, kept.newest, pointers.PAGE_IDS)], ExecutionState.LEASED))
    assert kept.stored("execution_pointers") != before
    assert not kept.stored("pointer_log")


@pytest.mark.parametrize("is_whole", [False, True])
@pytest.mark.parametrize("size", [300, 20_000])
def test_a_record_is_read_without_results_and_a_result_without_its_neighbours(
    kept: Kept, is_whole: bool, size: int
) -> None:
    results = [kept.rng.randbytes(size) for _ in range(100)]
    with kept.as_whole_blocks() if is_whole else nullcontext():
        kept.executions.append(batch := kept.new(100).changed(tails={}))
        kept.executions.write(batch.changed(status=ExecutionState.SUCCEEDED), results)
    view = kept.writer.view()
    assert ExecutionReader(view).get(keys.pack_id(50))
    assert view.read_bytes <= 4_096
    assert ExecutionReader(view).result(keys.pack_id(50)) == results[49]
    assert view.read_bytes <= 2 * 4_096 + size


def test_records_are_read_without_errors_and_an_error_with_few_others(kept: Kept) -> None:
    batch = kept.new(100)
    failed = [rows.changed_execution(row, error=kept.rng.randbytes(2_000).hex()) for row in batch.rows()]
    kept.executions.append(ExecutionBatch.of_rows(batch.execution_keys(), failed))
    view = kept.writer.view()
    assert len([*ExecutionReader(view).scan(needs_tails=False)]) == 100
    assert view.read_bytes < 10_000
    assert ExecutionReader(view).get(keys.pack_id(50)) == failed[49]
    assert view.read_bytes < 15_000 + blocks.ENOUGH_ERRORS_BYTES


@pytest.mark.parametrize("size", [794, 795, 798, 799, 1_400, 2_100, 4_077, 4_079, 4_080, 4_081, 8_200, 16_384, 16_385])
@pytest.mark.parametrize("leaves_room", [False, True])
def test_a_value_takes_at_most_a_quarter_more_than_its_size(kept: Kept, size: int, leaves_room: bool) -> None:
    stored = [kept.rng.randbytes(size) for _ in range(200)]
    if leaves_room:
        new_store.add_checksums(kept.writer)
        written = values.store_large(kept.writer, stored, 0)
    else:
        with kept.sealed("store.executions.writing", "Executions") as writer:
            written = sealed_module("store.executions.values").store_large(writer, stored, 0)
    references = [*map(values.Reference, written)]
    assert kept.writer.view().used_bytes <= 200 * size * 1.25 + 4 * 4_096
    assert [values.read(kept.writer, one) for one in references] == stored
    values.delete(kept.writer, references)
    assert not kept.stored("execution_values")
    with pytest.raises(StoreCorrupt):
        values.read(kept.writer, references[0])


def test_a_large_result_leaves_with_its_execution_and_is_never_copied(kept: Kept) -> None:
    kept.executions.append(batch := kept.new(2).changed(tails={}))
    kept.executions.write(done := batch.changed(status=ExecutionState.SUCCEEDED), [b"a" * 99, b"b" * (4 << 20)])
    kept.delete([1])
    left = kept.stored("execution_values")
    assert b"a" not in left
    kept.executions.compact(1_000)
    kept.executions.put(*done.items()[1])
    kept.executions.flush()
    kept.executions.checkpoint()
    assert kept.stored("execution_values") == left
    assert kept.executions.result(keys.pack_id(2)) == b"b" * (4 << 20)


def test_a_result_that_is_rewritten_just_before_its_migration_is_stored_once(kept: Kept) -> None:
    with kept.as_whole_blocks():
        kept.executions.append(batch := kept.new(1))
        kept.executions.write(done := batch.changed(status=ExecutionState.SUCCEEDED), [b"a" * 99])
    kept.executions.put(*done.items()[0])
    kept.executions.flush()
    kept.repack()
    assert kept.executions.result(keys.pack_id(1)) == b"a" * 99
    kept.delete([1])
    assert not kept.stored(*TABLES)


def test_the_blocks_of_single_executions_are_merged_even_after_the_table_was_empty(kept: Kept) -> None:
    for _ in range(2):
        for _ in range(256):
            kept.executions.append(kept.new(1))
            kept.executions.write(kept.batch([kept.newest], ExecutionState.LEASED))
            kept.succeed([kept.newest])
        kept.repack()
        assert kept.writer.entries(kept.store.tables.execution_blocks) <= 2
        kept.check(ExecutionReader(kept.writer), kept.rng)
        kept.delete(list(kept.rows))
        assert not kept.stored(*TABLES)


def test_bytes_that_straddle_two_ids_are_not_mistaken_for_an_id(kept: Kept) -> None:
    block = blocks.ExecutionBlock(blocks.pack(kept.batch([256, 1, 65_536], ExecutionState.PENDING)))
    assert block.row(keys.pack_id(65_536)) == kept.rows[65_536]


def test_a_missing_execution_and_a_torn_block_are_reported(kept: Kept) -> None:
    with pytest.raises(ImpossibleState):
        kept.executions.read(arrays.ints([1]))
    value = blocks.pack(kept.new(20))
    with pytest.raises(StoreCorrupt):
        blocks.ExecutionBlock(value[:-1])
    with pytest.raises(StoreCorrupt):
        blocks.ExecutionBlock(value).row(keys.pack_id(21))
