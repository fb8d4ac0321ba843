"""Free pages are returned to the file system without harm to any reader, and a leaked page does not prevent copies."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.store import keys
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.files.disk_space import allocated_bytes
from raftsched.store.files.pages import Pages
from raftsched.store.files.structure import check_structure
from raftsched.store.image import write_copy
from raftsched.store.meta import meta_keys, meta_rows

MIB = 1 << 20
PAYLOADS = 800


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """Holds 12 MiB of payloads and many small rows."""
    with closing(Store(tmp_path / "state")) as store:
        for number in range(PAYLOADS):
            store.write.put(keys.pack_id(number), b"p" * 16_000, db=store.tables.payloads)
        for number in range(5_000):
            store.write.put(keys.pack_id(number), b"job", db=store.tables.jobs)
        commit(store)
        yield store


def commit(store: Store) -> None:
    store.write.put(meta_keys.META_STATE, meta_rows.StateRow().pack(), db=store.tables.meta)
    store.commit()


def delete(store: Store, numbers: range) -> None:
    for number in numbers:
        store.write.delete(keys.pack_id(number), db=store.tables.payloads)
    commit(store)


def content(store: Store) -> tuple[bytes, int]:
    with store.read() as view:
        return content_hash(view)


def release(store: Store, wanted_bytes: int = 1 << 40) -> int:
    return store.release_free_pages(wanted_bytes, within_s=float("inf"))


def test_the_requested_amount_of_freed_space_is_returned_to_the_disk(store: Store) -> None:
    delete(store, range(0, PAYLOADS, 2))
    commit(store)
    before, taken = content(store), allocated_bytes(store.path / "data.mdb")
    assert store.reusable_bytes() > 6 * MIB
    assert MIB <= release(store, MIB) < 2 * MIB
    assert release(store) > 4 * MIB
    assert release(store) == 0
    assert allocated_bytes(store.path / "data.mdb") < taken - 6 * MIB
    assert store.reusable_bytes() < MIB
    assert content(store) == before


def test_every_call_gains_something_however_little_time_it_has(store: Store) -> None:
    delete(store, range(0, PAYLOADS, 2))
    commit(store)
    assert all(0 < store.release_free_pages(MIB, within_s=0) < MIB for _ in range(3))


def test_the_commit_that_a_power_loss_may_return_to_keeps_its_pages(store: Store) -> None:
    delete(store, range(PAYLOADS))
    assert release(store) < MIB
    commit(store)
    assert release(store) > 12 * MIB


def test_a_reader_keeps_its_pages(store: Store) -> None:
    before = content(store)
    with store.read() as view:
        # Enough commits that the list of free pages needs a branch page.
        for first in range(0, PAYLOADS, 8):
            delete(store, range(first, first + 8))
        release(store)
        assert content_hash(view) == before
    assert release(store) > 12 * MIB


def test_holes_are_reused_and_no_row_is_lost(store: Store) -> None:
    chance = random.Random(1)
    expected = dict(store.write.cursor(store.tables.payloads))
    for _ in range(30):
        for number in chance.sample(range(PAYLOADS), 60):
            value = expected[keys.pack_id(number)] = chance.randbytes(chance.choice((5, 900, 5_000, 30_000)))
            store.write.put(keys.pack_id(number), value, db=store.tables.payloads)
        commit(store)
        release(store)
    assert dict(store.write.cursor(store.tables.payloads)) == expected
    check_structure(store.path / "data.mdb")


def test_a_state_with_a_leaked_page_is_copied_whole_and_the_copy_has_no_leak(
    store: Store, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    before = content(store)
    store.close()
    with (store.path / "data.mdb").open("r+b") as file:
        pages = Pages(file.fileno())
        root = max(pages.roots(), key=lambda root: root.commit)
        pages.renumber(root, last_page=root.last_page + 1, commit=root.commit)
    with closing(Store(store.path)) as leaking:
        write_copy(leaking, tmp_path / "first")
    with closing(Store(tmp_path / "other")) as other:
        check_structure(tmp_path / "first")
        other.install(tmp_path / "first")
        assert content(other) == before
        write_copy(other, tmp_path / "second")
    assert caplog.text.count("row by row") == 1
