"""Keeps the files of unit tests in /dev/shm, where a flush costs nothing. The cluster tests stay on a real disk."""

import copy
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

MEMORY = Path("/dev/shm")
# Nodes refuse work on a disk that is nearly full, and containers have very little shared memory.
LEAST_FREE_BYTES = 4 << 30


def _is_usable(directory: Path) -> bool:
    """Whether the directory is writable, has enough space, and allows execution, which tests that write
    scripts need.
    """
    return (
        os.access(directory, os.W_OK)
        and not os.statvfs(directory).f_flag & os.ST_NOEXEC
        and shutil.disk_usage(directory).free >= LEAST_FREE_BYTES
    )


@pytest.fixture(scope="session")
def tmp_path_factory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[pytest.TempPathFactory]:
    """pytest's factory, with its base directory in /dev/shm if that is usable."""
    on_disk = tmp_path_factory.getbasetemp()
    with _directory_in(MEMORY if _is_usable(MEMORY) else on_disk) as base:
        factory = copy.copy(tmp_path_factory)
        factory._basetemp = base
        yield factory


@pytest.fixture(scope="package", autouse=True)
def _tempfile_uses_the_same_base(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", str(tmp_path_factory.getbasetemp()))
        yield


@pytest.fixture
def tmp_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Like pytest's own, but the directory is removed after its test."""
    with _directory_in(tmp_path_factory.getbasetemp()) as directory:
        yield directory


@contextmanager
def _directory_in(parent: Path) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="raftsched-", dir=parent, ignore_cleanup_errors=True) as directory:
        yield Path(directory).resolve()
