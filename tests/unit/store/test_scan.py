"""A scan sees one commit while the store changes, and its image is a valid LMDB file with exactly those rows."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from lmdb.verify import verify

from raftsched.model.errors import NodeNotReady
from raftsched.store import batches, scan
from raftsched.store.content import content_hash
from raftsched.store.environment import Store, read_copy
from raftsched.store.image import open_image
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.placeholder import install_placeholder
from raftsched.store.writer import Writer

SEEDS = [*range(4), *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(4, 60))]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with closing(Store(tmp_path / "state", durable=False)) as store:
        store.put(store.tables.meta, meta_keys.META_STATE, meta_rows.StateRow(applied_index=1).pack())
        yield store


def change(store: Store, rng: random.Random) -> None:
    """Makes one random write, with any of the writer's methods."""
    writer = Writer(store)
    table = rng.choice((store.tables.jobs, store.tables.payloads, store.tables.feed))
    keys = [(b"%d" % number).ljust(number % 3 * 255 + 1) for number in rng.sample(range(300), 4)]
    values = [rng.randbytes(rng.choice((0, 1, 40, 1_515, 2_020, 4_075)) + rng.randrange(12)) for _ in keys]
    existing = list(writer.cursor(table).iternext(values=False))
    adjacent = existing[rng.randrange(len(existing) + 1) :][:3]
    writes = (
        lambda: writer.put(table, keys[0], values[0]),
        lambda: writer.put_noted(table, keys[0], values[0]),
        lambda: writer.put_many(table, keys, values),
        lambda: writer.put_many_noted(table, keys, values),
        lambda: writer.put_each(table, keys, values),
        lambda: writer.put_same(table, keys, b""),
        lambda: writer.delete(table, keys[0]),
        lambda: writer.delete_many(table, adjacent),
        lambda: adjacent and writer.delete_adjacent(table, adjacent),
    )
    rng.choice(writes)()


def committed_hash(store: Store) -> tuple[bytes, int]:
    store.commit()
    with store.read() as view:
        return content_hash(view)


def hash_of_file(path: Path) -> tuple[bytes, int]:
    assert verify(path) == []
    with read_copy(path) as view:
        return content_hash(view)


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", SEEDS)
def test_every_pass_sees_the_first_commit(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(batches, "BATCH_ROWS", rng.choice((2, 7)))
    monkeypatch.setattr(scan, "SAVE_AT_ONCE_BYTES", 1 if seed % 2 else 1 << 20)
    for _ in range(400):
        change(store, rng)
    expected = committed_hash(store)
    change(store, rng)
    with open_image(store, passes=2) as image:
        for _ in range(2):
            pieces = []
            for piece in image.pieces():
                pieces.append(piece)
                for _ in range(rng.randrange(4)):
                    change(store, rng)
                    store.commit()
    assert (tmp_path / "image").write_bytes(b"".join(pieces)) == image.size
    assert hash_of_file(tmp_path / "image") == expected

    store.install(tmp_path / "image")
    for _ in range(200):
        change(store, rng)
    expected = committed_hash(store)
    with open_image(store, passes=1) as image, ThreadPoolExecutor(1) as thread:
        writing = thread.submit(image.write_to, tmp_path / "image")
        while not writing.done():
            change(store, rng)
            store.commit()
        writing.result()
    assert hash_of_file(tmp_path / "image") == expected


def test_trees_of_every_size_are_valid(store: Store, tmp_path: Path) -> None:
    """Two of these rows fill a leaf, and seven a branch page."""
    for number in range(0, 110, 2):
        for key in (number, number + 1):
            store.put(store.tables.names, key.to_bytes(511), bytes(4 << 20 if key == 109 else 1_000))
        expected = committed_hash(store)
        with open_image(store, passes=1) as image:
            image.write_to(tmp_path / "image")
        assert hash_of_file(tmp_path / "image") == expected


def test_a_stalled_scan_does_not_grow_the_store(store: Store, tmp_path: Path) -> None:
    def rewrite(times: int) -> int:
        for number in range(times):
            store.put(store.tables.payloads, b"key", number.to_bytes(1_000))
            store.commit()
        return sum(file.stat().st_size for file in store.path.iterdir())

    size, expected = rewrite(50), committed_hash(store)
    with open_image(store, passes=1) as image:
        assert rewrite(500) == size
        image.write_to(tmp_path / "image")
    assert hash_of_file(tmp_path / "image") == expected


def test_a_placeholder_keeps_the_grants_and_serves_no_reads(store: Store, tmp_path: Path) -> None:
    kept = meta_keys.META_GRANT + b"admin", meta_keys.META_ACCESS_MODE, meta_keys.META_MEMBERSHIP
    for key in kept:
        store.put(store.tables.meta, key, b"kept")
    store.put(store.tables.payloads, b"key", bytes(1 << 20))
    expected = committed_hash(store)
    with open_image(store, passes=2) as image:
        image.write_to(tmp_path / "image")
        install_placeholder(store)
        assert (store.path / "data.mdb").stat().st_size < 1 << 20
        with pytest.raises(NodeNotReady):
            committed_hash(store)
        with store.read(allow_placeholder=True) as view:
            assert view.state().applied_index == 0
            assert {view.get(view.tables.meta, key) for key in kept} == {b"kept"}
        store.install(tmp_path / "image")
        with pytest.raises(NodeNotReady):
            list(image.pieces())
    assert committed_hash(store) == expected


def test_a_pass_reads_scattered_before_images_about_once(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """A commit waits while they are read, and the second pass of a backup meets all that the first has left."""
    keys = [b"%08d" % number for number in range(20 * batches.BATCH_ROWS)]
    Writer(store).put_same(store.tables.jobs, keys, b"old")
    expected, read, batch_after = committed_hash(store), [], scan._BeforeImages.batch_after

    def counted(*arguments: Any) -> list[batches.Row]:
        read.extend(rows := batch_after(*arguments))
        return rows

    monkeypatch.setattr(scan._BeforeImages, "batch_after", counted)
    with closing(scan.Scan(store)) as reader:
        reader.begin(lambda _view: None)
        Writer(store).put_same(store.tables.jobs, changed := keys[::20], b"new")
        store.commit()
        assert content_hash(reader) == expected
    assert len(changed) <= len(read) < 1.1 * len(changed)
