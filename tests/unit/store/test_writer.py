import hashlib
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsched.model.errors import ImpossibleState
from raftsched.store.environment import Store
from raftsched.store.writer import Writer

KEYS = [bytes((number,)) for number in range(10, 30)]
VALUES = [key * 3 for key in KEYS]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    made = Store(tmp_path / "store", map_size=1 << 28)
    yield made
    made.close()


@pytest.fixture
def writer(store: Store) -> Writer:
    return Writer(store)


def test_what_was_put_is_read_in_the_order_asked_for(writer: Writer) -> None:
    jobs = writer.tables.jobs
    writer.put_many(jobs, KEYS, VALUES, append=True)
    assert writer.get_many(jobs, [KEYS[5], b"none", KEYS[2]]) == [(KEYS[5], VALUES[5]), (KEYS[2], VALUES[2])]
    assert writer.get_all(jobs, [KEYS[9], KEYS[0]]) == [VALUES[9], VALUES[0]]
    assert writer.get(jobs, KEYS[3]) == VALUES[3]
    assert writer.get(jobs, b"none") is None


def test_a_row_that_must_be_there_and_is_not_is_fatal(writer: Writer) -> None:
    jobs = writer.tables.jobs
    writer.put_many(jobs, KEYS, VALUES)
    for call in (
        lambda: writer.get_all(jobs, [KEYS[0], b"none"]),
        lambda: writer.delete_many(jobs, [KEYS[0], b"none"]),
        lambda: writer.delete_adjacent(jobs, [b"none", KEYS[0]]),
    ):
        with pytest.raises(ImpossibleState):
            call()
    assert not writer.delete(jobs, b"none")


def test_appending_out_of_order_is_fatal(writer: Writer) -> None:
    writer.put_many(writer.tables.jobs, KEYS, VALUES, append=True)
    with pytest.raises(ImpossibleState):
        writer.put_many(writer.tables.jobs, KEYS[:2], VALUES[:2], append=True)


def test_keys_and_values_must_be_as_many(writer: Writer) -> None:
    with pytest.raises(ValueError, match="zip"):
        writer.put_many(writer.tables.jobs, KEYS, VALUES[:-1])


def test_adjacent_rows_are_deleted_together(writer: Writer) -> None:
    jobs = writer.tables.jobs
    writer.put_many(jobs, KEYS, VALUES)
    writer.delete_adjacent(jobs, KEYS[3:9])
    writer.delete_adjacent(jobs, KEYS[0:1])
    assert [key for key, _ in writer.cursor(jobs)] == KEYS[1:3] + KEYS[9:]


def test_deleting_rows_that_are_not_adjacent_is_fatal(writer: Writer) -> None:
    writer.put_many(writer.tables.jobs, KEYS, VALUES)
    with pytest.raises(ImpossibleState):
        writer.delete_adjacent(writer.tables.jobs, [KEYS[3], KEYS[5]])


def test_one_value_for_many_keys(writer: Writer) -> None:
    writer.put_same(writer.tables.due, KEYS, b"v")
    assert list(writer.cursor(writer.tables.due)) == [(key, b"v") for key in KEYS]


CALLS: list[Callable[[Writer], object]] = [
    lambda writer: writer.put(writer.tables.jobs, b"k", b"v"),
    lambda writer: writer.put(writer.tables.names, b"k", b"v"),
    lambda writer: writer.put(writer.tables.jobs, b"k", b"w"),
    lambda writer: writer.put(writer.tables.jobs, b"l", b"v"),
    lambda writer: writer.put_many(writer.tables.jobs, [b"k", b"l"], [b"v", b"w"]),
    lambda writer: writer.put_many(writer.tables.jobs, [b"k", b"l"], [b"w", b"v"]),
    lambda writer: writer.put_same(writer.tables.jobs, [b"k", b"l"], b"v"),
    lambda writer: writer.delete(writer.tables.jobs, KEYS[0]),
    lambda writer: writer.delete(writer.tables.jobs, KEYS[1]),
    lambda writer: writer.delete_adjacent(writer.tables.jobs, KEYS[0:2]),
    lambda writer: writer.delete_adjacent(writer.tables.jobs, KEYS[1:3]),
]


def test_different_changes_have_different_digests(writer: Writer) -> None:
    digests = set()
    for call in CALLS:
        writer.put_many(writer.tables.jobs, KEYS, VALUES)
        writer.take_digest()
        call(writer)
        digests.add(writer.take_digest())
    assert len(digests) == len(CALLS)


def test_reading_deleting_nothing_and_uncounted_writes_leave_the_digest(writer: Writer) -> None:
    nothing = writer.take_digest()
    writer.get_many(writer.tables.jobs, KEYS)
    writer.delete(writer.tables.jobs, b"none")
    with writer.uncounted():
        writer.put(writer.tables.jobs, b"k", b"v")
    assert writer.take_digest() == nothing
    assert writer.take_digest(b"salt") != nothing


def test_another_hash_function_serves_only_one_digest(store: Store, writer: Writer) -> None:
    writer.use_hash_once(hashlib.sha256())
    # The published hashes of the empty input: the first half of SHA-256, and XXH3 with 128 bits.
    assert writer.take_digest().hex() == "e3b0c44298fc1c149afbf4c8996fb924"
    assert writer.take_digest().hex() == Writer(store).take_digest().hex() == "99aa06d3014798d86001c324468d497f"


def test_written_rows_are_counted(writer: Writer) -> None:
    writer.put(writer.tables.jobs, b"k", b"v")
    writer.put_many(writer.tables.jobs, KEYS, VALUES)
    writer.put_same(writer.tables.due, KEYS, b"")
    writer.delete_many(writer.tables.due, KEYS[:3])
    assert writer.written_rows == 1 + len(KEYS) * 2 + 3


def test_has_rows_follows_every_write_commit_and_abort(store: Store, writer: Writer) -> None:
    rng, table, committed, present = random.Random(1), writer.tables.extras, set[bytes](), set[bytes]()
    for _ in range(1_000):
        keys = [rng.choice([b"a", b"b", b"c"]) + bytes((rng.randrange(2),)) for _ in range(rng.choice([1, 1, 40]))]
        if (step := rng.random()) < 0.3:
            writer.put_same(table, keys, b"")
            present |= {*keys}
        elif step < 0.8:
            writer.delete_each(table, keys)
            present -= {*keys}
        elif step < 0.9:
            store.commit()
            committed = {*present}
        else:
            store.abort()
            present = {*committed}
        prefix = rng.choice([b"", b"a", b"b"])
        assert writer.has_rows(table, prefix) == any(key.startswith(prefix) for key in present)
