"""After a bit has flipped in any table, every read gives the right result or fails, and a salvage undoes the flip."""

import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import lmdb
import pytest

from raftsched.model.errors import StoreCorrupt
from raftsched.store import keys
from raftsched.store.checksums import coverage, new_store
from raftsched.store.checksums.layout import CHUNK_BYTES
from raftsched.store.content import content_hash
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import TABLE_NAMES, Reads, Store, Table
from raftsched.store.files import large_values
from raftsched.store.formats import format_of_level
from raftsched.store.meta.meta_keys import META_FORMAT
from raftsched.store.scan import Scan
from raftsched.store.scratch import ScratchStore
from raftsched.store.writer import Writer
from tests.bit_flips import flipped_bit

SIZES = (0, 1, 30, 30, 30, 30, 900, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES)
# Every other key is absent.
KEYS = [*map(keys.pack_id, range(2 * len(SIZES) + 1))]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(Store(tmp_path / "state", durable=False)) as made:
        yield made


def fill(store: Store, name: str, rng: random.Random) -> Table:
    table: Table = getattr(store.tables, name)
    Writer(store).put_many(table, KEYS[1::2], [*map(rng.randbytes, SIZES)])
    return table


def add_checksums(store: Store) -> None:
    """As in a node, the format rises first. Only it shows that a row with the checksums' position must exist."""
    writer = Writer(store)
    writer.put(store.tables.meta, META_FORMAT, keys.pack_small_id(format_of_level(coverage.FIRST_LEVEL)))
    writer.set_checksum_position(coverage.START)
    new_store.add_checksums(writer)
    store.commit()


def every_read(reads: Reads, table: Table) -> Iterator[Callable[[], object]]:
    def size(key: bytes) -> object:
        cursor = large_values.of(reads.cursor(table))
        return cursor.set_key(key) and cursor.size()

    def neighbour(key: bytes, *, backwards: bool) -> object:
        found = next(rows_beyond(reads.cursor(table), key, backwards=backwards), None)
        return found if found and found[0] in KEYS else None

    for key in KEYS:
        yield partial(reads.get, table, key)
        yield partial(reads.get_part, table, key, 0, 10)
        yield partial(reads.get_part, table, key, CHUNK_BYTES - 1, CHUNK_BYTES + 10)
        yield partial(reads.get_each, table, [KEYS[0], key])
        yield partial(size, key)
        yield partial(neighbour, key, backwards=False)
        yield partial(neighbour, key, backwards=True)
    yield partial(reads.get_many, table, KEYS)
    yield lambda: [key for key in reads.cursor(table).iterprev(values=False) if key in KEYS]


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 10))])
def test_no_read_of_any_table_is_wrong(store: Store, seed: int) -> None:
    rng = random.Random(seed)
    tables = {name: fill(store, name, rng) for name in TABLE_NAMES}
    expected = {name: [read() for read in every_read(Writer(store), table)] for name, table in tables.items()}
    add_checksums(store)
    for name, table in tables.items():
        assert [read() for read in every_read(Writer(store), table)] == expected[name]
        for in_key in (False, True):
            with flipped_bit(store, name, rng, in_key=in_key):
                with store.read() as view:
                    reads: Reads = view if rng.randrange(2) else Writer(store)
                    for read, right in zip(every_read(reads, table), expected[name], strict=True):
                        with suppress(lmdb.CorruptedError):
                            assert read() == right
                with pytest.raises(StoreCorrupt):
                    scan_table(store, name)


def scan_table(store: Store, name: str) -> None:
    with closing(Scan(store)) as scan:
        scan.begin(lambda _view: None)
        list(scan.batches(name))


@pytest.mark.parametrize("in_key", [False, True])
def test_a_scan_verifies_the_rows_that_describe_the_format(store: Store, in_key: bool) -> None:
    add_checksums(store)
    for seed in range(10):
        with flipped_bit(store, "meta", random.Random(seed), in_key=in_key), pytest.raises(StoreCorrupt):
            scan_table(store, "meta")


def test_a_delete_does_not_remove_a_row_whose_key_has_become_anothers(store: Store) -> None:
    add_checksums(store)
    writer, table = Writer(store), store.tables.payloads
    store.write.put(KEYS[5], store.codecs[table].encode(KEYS[4], b"payload"), db=table)
    with pytest.raises(lmdb.CorruptedError):
        writer.delete(table, KEYS[5])
    for delete in (writer.delete_each, writer.delete_many):
        with pytest.raises(lmdb.CorruptedError):
            delete(table, [KEYS[5]])


@pytest.mark.parametrize("seed", range(6))
def test_a_flipped_bit_is_corrected(store: Store, tmp_path: Path, seed: int) -> None:
    fill(store, "payloads", rng := random.Random(seed))
    add_checksums(store)
    with flipped_bit(store, "payloads", rng, in_key=seed % 2 == 0):
        shutil.copytree(store.path, tmp_path / "copy")
    with closing(ScratchStore(tmp_path / "copy")) as scratch:
        (note,) = scratch.correct(keeps_corrupt=False)
        assert note.startswith("corrected a flipped bit in the row of job")
        scratch.revert()
        with scratch.read() as corrected, store.read() as intact:
            assert content_hash(corrected) == content_hash(intact)


def test_worse_corruption_is_kept_only_on_request(store: Store, tmp_path: Path) -> None:
    Writer(store).put(store.tables.payloads, KEYS[7], b"pay 1000")
    add_checksums(store)
    (tmp_path / "data.mdb").write_bytes((store.path / "data.mdb").read_bytes().replace(b"pay 1000", b"pay 9999"))
    with closing(ScratchStore(tmp_path)) as scratch, pytest.raises(StoreCorrupt, match="job 7 in the table payloads"):
        scratch.correct(keeps_corrupt=False)
    with closing(ScratchStore(tmp_path)) as scratch:
        (note,) = scratch.correct(keeps_corrupt=True)
        assert "job 7 in the table payloads is corrupt" in note
        assert Writer(scratch).get(scratch.tables.payloads, KEYS[7]) == b"pay 9999"


def test_a_verified_gap_never_hides_a_row_that_is_written_into_it(store: Store) -> None:
    add_checksums(store)
    writer = Writer(store)
    rng, table, committed, present = random.Random(2), writer.tables.extras, set[bytes](), set[bytes]()
    for _ in range(3_000):
        key = bytes((rng.randrange(12),))
        if (step := rng.random()) < 0.1:
            writer.put(table, key, b"x")
            present.add(key)
        elif step < 0.4:
            assert writer.delete(table, key) == (key in present)
            present.discard(key)
        elif step < 0.45:
            store.commit()
            committed = {*present}
        elif step < 0.5:
            store.abort()
            present = {*committed}
        else:
            assert writer.get(table, key) == (b"x" if key in present else None)
