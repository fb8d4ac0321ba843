"""Gives a node a small file system, which a test can fill up or put through a power loss. Needs root.

Each disk is an ext4 image on a loop device. A power loss shuts the file system down without flushing its journal.
Unsynced writes are then missing after the next mount, as after a crash of the machine.
"""

import contextlib
import errno
import fcntl
import functools
import os
import shutil
import struct
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.waiting import until

# linux/fs/ext4: _IOR('X', 125, __u32), and its argument for "do not flush the journal".
EXT4_IOC_SHUTDOWN = 2 << 30 | 4 << 16 | ord("X") << 8 | 125
NO_LOG_FLUSH = 2

FILLER = "filler"
_COMMANDS = ("mkfs.ext4", "mount", "umount", "losetup")


class DisksUnavailable(Exception):
    """This machine or user cannot create or mount a disk image. The message says why."""


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise DisksUnavailable(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


@functools.cache
def _skip_reason() -> str:
    """Returns why test disks are unavailable on this machine, or "" if they work."""
    if os.geteuid() != 0:
        return "not running as root, which mounting a test disk needs"
    if missing := [command for command in _COMMANDS if shutil.which(command) is None]:
        return f"{', '.join(missing)} not installed; on Debian, the packages e2fsprogs and mount have them"
    with tempfile.TemporaryDirectory() as directory:
        try:
            disk = Disk(Path(directory), mebibytes=8)
        except DisksUnavailable as error:
            return f"this machine cannot mount a disk image on a loop device: {error}"
        try:
            disk.lose_power()
            disk.restore_power()
        except (DisksUnavailable, OSError) as error:
            return f"this machine cannot shut down an ext4 file system to imitate a power loss: {error}"
        finally:
            disk.close()
    return ""


def require_disks() -> None:
    """Skips the test if test disks are unavailable on this machine."""
    if reason := _skip_reason():
        pytest.skip(reason)


class Disk:
    """A file system in an image below `directory`, mounted at `path` until `close`. Raises DisksUnavailable."""

    def __init__(self, directory: Path, *, mebibytes: int) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.path = directory / "mounted"
        self.path.mkdir()
        self._image = directory / "image"
        self._is_mounted = False
        with self._image.open("wb") as image:
            image.truncate(mebibytes << 20)
        # `-m 0` reserves no blocks for root. The nodes run as root here, and could use those blocks on a full disk.
        _run("mkfs.ext4", "-q", "-F", "-m", "0", str(self._image))
        self._mount()

    def _mount(self) -> None:
        _run("mount", "-o", "loop", str(self._image), str(self.path))
        self._is_mounted = True

    def fill(self) -> None:
        """Takes all free space with a filler file. Space that is freed later stays free."""
        with (self.path / FILLER).open("ab", buffering=0) as filler:
            size = 1 << 20
            while size >= 512:
                try:
                    os.posix_fallocate(filler.fileno(), filler.seek(0, os.SEEK_END), size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2

    def free_space(self) -> None:
        (self.path / FILLER).unlink()

    def lose_power(self) -> None:
        """Drops all unsynced writes, and makes every access fail until `restore_power`."""
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(directory)

    def restore_power(self) -> None:
        """Mounts the disk again. No process may have a file on it open."""
        self._unmount()
        self._mount()

    def _unmount(self) -> None:
        if self._is_mounted:
            until(self._unmounted, f"{self.path} is unmounted")
            self._is_mounted = False
            # `ip netns exec` in another test copies all mounts. Such a copy keeps the dead file system alive, and the
            # next mount would get it again. Removing the mount point detaches the copies.
            self.path.rmdir()
            self.path.mkdir()
            until(lambda: not _run("losetup", "--associated", str(self._image)), f"{self._image} is released")

    def _unmounted(self) -> bool:
        with contextlib.suppress(DisksUnavailable):
            _run("umount", str(self.path))
            return True
        return False

    def close(self) -> None:
        self._unmount()
        self._image.unlink()
