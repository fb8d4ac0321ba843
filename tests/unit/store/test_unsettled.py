"""The states of every release are opened, verified, copied and installed before their conversion, and stay the same."""

import shutil
from contextlib import closing
from pathlib import Path

import lmdb
import pytest

from raftsched.model import levels
from raftsched.model.errors import StoreCorrupt, Unsettled
from raftsched.node.conversion.archive import sealed_module
from raftsched.store import keys
from raftsched.store.checksums import coverage
from raftsched.store.content import content_hash
from raftsched.store.environment import LMDB_MAJOR, TABLE_NAMES, Store, level_of
from raftsched.store.files.backup_file import read_backup
from raftsched.store.files.structure import check_structure
from raftsched.store.formats import format_of_level
from raftsched.store.image import backup_of, open_image, write_copy
from raftsched.store.meta.meta_keys import META_FORMAT
from raftsched.store.settled import unsettled_parts
from tests.released.releases import RELEASES, SEALED_RELEASES, Released
from tests.unit.store.support import sealed_writer

each_release = pytest.mark.parametrize("release", RELEASES, ids=str)
each_sealed_release = pytest.mark.parametrize("release", SEALED_RELEASES, ids=str)


@pytest.fixture
def state(release: Released, tmp_path: Path) -> Path:
    return release.extract("data", tmp_path) / "node-1" / "state"


def stored_rows(directory: Path) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Returns the rows of each table that has any, as they are stored. It uses none of the store's code."""
    options = {"readonly": True, "lock": False, "max_dbs": len(TABLE_NAMES), "lib_version": LMDB_MAJOR}
    with lmdb.Environment(str(directory), **options) as environment, environment.begin() as txn:
        names = [*txn.cursor().iternext(values=False)]
        found = {name: [*txn.cursor(environment.open_db(name, txn, create=False))] for name in names}
    return {name: rows for name, rows in found.items() if rows}


def sealed_hash(directory: Path) -> tuple[bytes, int]:
    with closing(sealed_module("store.environment").Store(directory)) as store, store.read() as view:
        found: tuple[bytes, int] = sealed_module("store.content").content_hash(view)
    return found


def check_every_copy(state: Path, scratch: Path) -> None:
    """Sends the state through a compacted copy, a snapshot and a backup, and installs each in another store."""
    expected = stored_rows(state)
    copy, snapshot, restored = files = [scratch / name for name in ("copy", "snapshot", "restored")]
    with closing(Store(state, any_level=True)) as store:
        write_copy(store, copy)
        with open_image(store, passes=1) as image:
            image.write_to(snapshot)
        with store.read() as view:
            verified = content_hash(view)
            (scratch / "backup").write_bytes(b"".join(backup_of(view, cluster_id="old", node=1, version="0")[1]))
    with restored.open("wb") as file:
        read_backup(scratch / "backup", file.write)
    for path in files:
        check_structure(path, max_bytes=None)
        with closing(Store(receiver := scratch / f"{path.name}-receiver", durable=False)) as store:
            store.install(path)
        assert stored_rows(receiver) == expected
    assert stored_rows(state) == expected
    assert sealed_hash(state) == verified


@each_release
def test_a_state_below_the_lowest_level_is_refused_and_its_file_unchanged(release: Released, state: Path) -> None:
    before = (state / "data.mdb").read_bytes()
    if release.level < levels.LOWEST:
        with pytest.raises(Unsettled):
            Store(state)
    else:
        Store(state).close()
    assert (state / "data.mdb").read_bytes() == before


@each_sealed_release
def test_every_copy_of_a_data_directory_has_its_rows(state: Path, tmp_path: Path) -> None:
    check_every_copy(state, tmp_path)


@each_sealed_release
def test_a_backup_is_verified_against_its_header(release: Released, tmp_path: Path) -> None:
    (tmp_path / "backup").write_bytes(release.unpacked("cluster.backup"))
    with (tmp_path / "data.mdb").open("wb") as file:
        header = read_backup(tmp_path / "backup", file.write)
    check_structure(tmp_path / "data.mdb", max_bytes=None)
    with closing(Store(tmp_path, any_level=True)) as store, store.read() as view:
        assert (view.state().digest.hex(), level_of(view)) == (header.digest, release.level)
        verified = content_hash(view)
    assert sealed_hash(tmp_path) == verified


@pytest.mark.parametrize("release", [one for one in RELEASES if one.level == coverage.FIRST_LEVEL - 1], ids=str)
@pytest.mark.parametrize("rows", [0, 10, 500])
def test_a_state_with_checksums_in_only_some_rows_is_copied_and_verified(
    state: Path, tmp_path: Path, rows: int
) -> None:
    with sealed_writer(state) as writer:
        writer.put(writer.tables.meta, META_FORMAT, keys.pack_small_id(format_of_level(coverage.FIRST_LEVEL)))
        writer.set_checksum_position(coverage.START)
        sealed_module("store.checksums.migration").advance(writer, rows)
    check_every_copy(state, tmp_path)
    with closing(Store(shutil.copytree(state, tmp_path / "corrupt"), any_level=True)) as store:
        with store.read() as view:
            assert "adding checksums" in unsettled_parts(view)
        if rows:
            key, stored = next(iter(store.write.cursor(store.tables.jobs)))
            store.write.put(key, bytes((stored[0] ^ 1,)) + stored[1:], db=store.tables.jobs)
            store.commit()
            with pytest.raises(StoreCorrupt), store.read() as view:
                content_hash(view)
