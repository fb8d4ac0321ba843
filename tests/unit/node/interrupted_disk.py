"""Ends a change of files at each of its steps: by a kill, by a loss of power, by a disk that refuses."""

import errno
import io
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

_STEPS = ("mkdir", "rename", "replace", "unlink", "rmdir", "fsync")


class Killed(BaseException):
    """Not an Exception: nothing may catch it. Whoever cleans up on its way meets it again, as a dead process does."""


class Disk:
    """A directory in which names last once their directory has been synced. What files contain is taken to last."""

    def __init__(self, root: Path, aside: Path) -> None:
        """`aside`: a directory to make on the same file system."""
        self.root = root
        self._aside = aside
        aside.mkdir()
        # By a directory's inode: its names when it was last synced, and their inodes.
        self._names: dict[int, dict[str, int]] = {}
        for directory, _, _ in os.walk(root):
            self.synced(directory)

    def synced(self, directory: str | int) -> None:
        """Takes note of what survives; nothing when it is no directory."""
        if not os.path.isdir(directory):
            return
        path = Path(directory if isinstance(directory, str) else f"/proc/self/fd/{directory}").resolve()
        names = self._names[path.stat().st_ino] = {}
        for child in path.iterdir():
            names[child.name] = child.stat().st_ino
            kept = self._aside / str(child.stat().st_ino)
            if child.is_file() and not kept.exists():
                # Whatever becomes of its names, the file is there.
                kept.hardlink_to(child)

    def made(self, directory: Path) -> None:
        """It may have got the inode of one that is gone."""
        self._names[directory.stat().st_ino] = {}

    def lose_power(self) -> None:
        """Takes the directory back to what was synced."""
        root = self.root.stat().st_ino
        shutil.rmtree(self.root)
        self._build(root, self.root)

    def _build(self, inode: int, directory: Path) -> None:
        directory.mkdir()
        for name, child in self._names[inode].items():
            if (kept := self._aside / str(child)).exists():
                shutil.copy(kept, directory / name)
            else:
                self._build(child, directory / name)


class Interruption:
    """Counts the steps that change directories or sync, and has the one numbered `at` be the last that is not done."""

    def __init__(self, at: int, disk: Disk, refusal: int = 0) -> None:
        """`refusal`: an errno to fail with, that step alone when it is ENOSPC, else all that follow too; 0 kills."""
        self._at = at
        self._disk = disk
        self._refusal = refusal
        self._count = 0

    @property
    def has_happened(self) -> bool:
        return self._count >= self._at

    def _step(self) -> None:
        self._count += 1
        if self._count < self._at:
            return
        if not self._refusal:
            raise Killed
        if self._count == self._at or self._refusal != errno.ENOSPC:
            raise OSError(self._refusal, os.strerror(self._refusal))

    def _around(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def wrapped(*arguments: Any, **options: Any) -> Any:
            self._step()
            result = call(*arguments, **options)
            if name == "fsync":
                self._disk.synced(arguments[0])
            elif name == "mkdir":
                self._disk.made(Path(arguments[0]))
            return result

        return wrapped

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Steps count inside of the block; a kill ends it."""
        open_file = io.open

        def opened(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
            if set(mode) & set("wxa+"):
                self._step()
            return open_file(file, mode, *arguments, **options)

        with pytest.MonkeyPatch.context() as patch:
            for name in _STEPS:
                patch.setattr(os, name, self._around(name, getattr(os, name)))
            patch.setattr(io, "open", opened)
            with suppress(Killed):
                yield
