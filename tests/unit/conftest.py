"""Keeps the files of unit tests in memory, where a flush costs nothing. Tests of faults stay on a real disk."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

MEMORY = Path("/dev/shm")
# Nodes refuse work on a disk that is nearly full, and containers have very little shared memory.
LEAST_FREE_BYTES = 4 << 30


def _is_usable(folder: Path) -> bool:
    """Some tests run scripts that they have written."""
    return (
        os.access(folder, os.W_OK)
        and not os.statvfs(folder).f_flag & os.ST_NOEXEC
        and shutil.disk_usage(folder).free >= LEAST_FREE_BYTES
    )


@pytest.fixture(scope="package", autouse=True)
def _temporary_files_in_memory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    # pytest chooses its own folder at the first use, and keeps it for the tests of other packages.
    tmp_path_factory.getbasetemp()
    with pytest.MonkeyPatch.context() as patch:
        if _is_usable(MEMORY):
            patch.setattr(tempfile, "tempdir", str(MEMORY))
        yield


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """Like pytest's own, but the folder is removed after its test."""
    with tempfile.TemporaryDirectory(prefix="raftsched-test-", ignore_cleanup_errors=True) as folder:
        yield Path(folder).resolve()
