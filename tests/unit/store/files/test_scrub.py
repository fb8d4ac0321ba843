"""Scrubbing leaves no deleted key or value in an LMDB file, and no interruption of it hides a stored row."""

import os
import random
from pathlib import Path

import lmdb
import pytest

from raftsched.store.files.scrub import scrub
from raftsched.store.files.structure import check_structure

SECRET = b"secret"


def opened(data: Path) -> lmdb.Environment:
    return lmdb.open(str(data), map_size=1 << 30, subdir=False, lock=False, sync=False, max_dbs=1, lib_version=0)


def churn(data: Path, rows: dict[bytes, bytes], rng: random.Random) -> None:
    """Adds rows of all sizes, and then deletes or overwrites those with the SECRET. Keeps `rows` up to date."""
    with opened(data) as environment:
        table, doomed = environment.open_db(b"table"), set()
        with environment.begin(table, write=True) as txn:
            for _ in range(300):
                key = b"k" * rng.choice((1, 200)) + rng.randbytes(2)
                doomed.add(secret_key := key + SECRET * rng.randrange(1, 40))
                txn.put(secret_key, SECRET * rng.choice((1, 50, 1_000)))
                txn.put(key, SECRET * rng.choice((1, 50, 2_000)))
                rows[key] = rng.randbytes(rng.choice((0, 300, 3_000)))
                txn.put(key, rows[key])
        with environment.begin(table, write=True) as txn:
            assert all(map(txn.delete, sorted(doomed)))


def require_rows(data: Path, rows: dict[bytes, bytes]) -> None:
    with opened(data) as environment, environment.begin(environment.open_db(b"table")) as txn:
        assert {key: txn.get(key) for key in rows} == rows == dict(txn.cursor())


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 40))])
def test_only_the_stored_rows_remain_and_the_file_stays_usable(tmp_path: Path, seed: int) -> None:
    data, rng = tmp_path / "data.mdb", random.Random(seed)
    rows: dict[bytes, bytes] = {}
    for _ in range(3):
        churn(data, rows, rng)
        assert SECRET in data.read_bytes()
        scrub(data)
        assert SECRET not in data.read_bytes()
        check_structure(data)
        require_rows(data, rows)


def test_a_key_is_replaced_by_atomic_writes_that_each_keep_all_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, pwrite, offsets = tmp_path / "data.mdb", os.pwrite, []
    rows: dict[bytes, bytes] = {}
    churn(data, rows, random.Random(1))

    def checked_write(descriptor: int, new: bytes, offset: int) -> int:
        old = os.pread(descriptor, len(new), offset)
        written = pwrite(descriptor, new, offset)
        if any(new):
            assert len({(offset + at) // 512 for at in range(len(new)) if old[at] != new[at]}) == 1
            require_rows(data, rows)
            offsets.append(offset)
        return written

    monkeypatch.setattr(os, "pwrite", checked_write)
    scrub(data)
    assert any(offset % 512 == 0 for offset in offsets), "some key spans two sectors"
