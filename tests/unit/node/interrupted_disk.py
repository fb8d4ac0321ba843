"""Interrupts a sequence of file operations at any one step, with a kill, a power loss or a disk error."""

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
    """A simulated kill. Every later file operation raises it again, so no cleanup can run."""


class Disk:
    """Models a directory tree under power loss: a name survives only if its directory was synced.

    File contents always survive.
    """

    def __init__(self, root: Path, aside: Path) -> None:
        """`aside` is a scratch directory, which this creates. It must be on the same file system as `root`."""
        self.root = root
        self._aside = aside
        aside.mkdir()
        # By a directory's inode: its entries at its last sync, as a map from name to inode.
        self._names: dict[int, dict[str, int]] = {}
        for directory, _, _ in os.walk(root):
            self.synced(directory)

    def synced(self, directory: str | int) -> None:
        """Records a directory's entries as durable. Does nothing if the path or descriptor is not a directory."""
        if not os.path.isdir(directory):
            return
        path = Path(directory if isinstance(directory, str) else f"/proc/self/fd/{directory}").resolve()
        names = self._names[path.stat().st_ino] = {}
        for child in path.iterdir():
            names[child.name] = child.stat().st_ino
            kept = self._aside / str(child.stat().st_ino)
            if child.is_file() and not kept.exists():
                # The hard link keeps the file, even if its other names are removed.
                kept.hardlink_to(child)

    def made(self, directory: Path) -> None:
        """Records a new, empty directory, which may have reused the inode of a deleted one."""
        self._names[directory.stat().st_ino] = {}

    def lose_power(self) -> None:
        """Resets the tree to its synced state."""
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
    """Counts the operations that create, rename, delete or sync, and makes operation number `at` fail."""

    def __init__(self, at: int, disk: Disk, refusal: int = 0) -> None:
        """`refusal` is the errno to fail with, or 0 for a kill.

        ENOSPC fails one operation; any other errno fails all later ones too.
        """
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
        """Intercepts the file operations inside the block. A kill ends the block without an error."""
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
