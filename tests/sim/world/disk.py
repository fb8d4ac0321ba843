"""A node's simulated disk, which can be slow, full or corrupted, or lose power. The files are real LMDB files."""

import random
import shutil
import struct
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import lmdb

from raftsched.raft.ports import Shortage
from raftsched.store.environment import Store
from tests.sim.world.timeline import SECOND_US, Timeline

MAP_BYTES = 1 << 28
QUICK_US = (50, 1_500)
PAGE_BYTES = 4_096
# The position of the transaction id in a meta page of LMDB 0.9.
_TXN_ID = struct.Struct("<Q")
_TXN_ID_AT = 144


class Disk:
    """The fault state of one node's disk. The store and the background workers consult it before they write."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.is_full = False
        # Installing the next received snapshot will fail.
        self.will_fail_install = False
        # Whether a snapshot fits only in place of the node's state, and whether there is such a state.
        self.is_tight = False
        self.has_state: Callable[[], bool] = lambda: False
        # A write has failed. The node may notice only after the disk has free space again.
        self.has_failed = False
        self.latency_us = QUICK_US
        # No background work ends while the disk hangs.
        self.hangs = False
        # Whether a power loss may undo the state's newest commit, which would take the state back to `sure_index`.
        self.newest_commit_is_loose = False
        self.newest_index = 0
        self.sure_index = 0

    def check(self) -> None:
        """Raises lmdb.DiskError if the disk is full."""
        if self.is_full:
            self.has_failed = True
            raise lmdb.DiskError("No space left on device")

    def find_room(self, needed_bytes: int) -> Shortage | None:
        return Shortage(needed_bytes, needed_bytes) if self.is_tight and self.has_state() else None

    def lose_power(self, rng: random.Random) -> bool:
        """May undo the state's newest commit, and returns whether it did. The store must be closed."""
        if not self.newest_commit_is_loose or rng.random() < 0.4:
            return False
        self.newest_commit_is_loose = False
        self.newest_index = self.sure_index
        return undo_newest_commit(self.directory / "state" / "data.mdb")

    def empty(self) -> None:
        """Replaces the disk with an empty one."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.newest_commit_is_loose = False
        self.newest_index = self.sure_index = 0

    def committed(self, index: int) -> None:
        """Records a commit of the state at `index`, which makes the previous commit durable."""
        self.sure_index, self.newest_index = self.newest_index, index
        self.newest_commit_is_loose = True

    def synced(self, index: int) -> None:
        """Records that the state is durable up to `index`."""
        self.sure_index = self.newest_index = index
        self.newest_commit_is_loose = False


def undo_newest_commit(path: Path) -> bool:
    """Makes LMDB open the previous commit, as after a power loss before the meta page reached the disk."""
    with path.open("r+b") as file:
        numbers = []
        for page in (0, 1):
            file.seek(page * PAGE_BYTES + _TXN_ID_AT)
            numbers.append(_TXN_ID.unpack(file.read(_TXN_ID.size))[0])
        if abs(numbers[0] - numbers[1]) != 1 or min(numbers) == 0:
            return False
        newest = max(numbers)
        file.seek(numbers.index(newest) * PAGE_BYTES + _TXN_ID_AT)
        file.write(_TXN_ID.pack(max(0, newest - 2)))
    return True


def flip_bit(path: Path, content: bytes, rng: random.Random) -> bool:
    """Flips one bit in every occurrence of `content` in the file. Returns whether it was found."""
    data = path.read_bytes()
    at, places = data.find(content), []
    while at >= 0:
        places.append(at)
        at = data.find(content, at + 1)
    offset, bit = rng.randrange(len(content)), 1 << rng.randrange(8)
    with path.open("r+b") as file:
        for place in places:
            file.seek(place + offset)
            file.write(bytes((data[place + offset] ^ bit,)))
    return bool(places)


def cut_short(path: Path, rng: random.Random) -> None:
    """Truncates the file, including pages in use. One page remains, since an empty file would resemble a new disk."""
    size = path.stat().st_size
    with path.open("r+b") as file:
        file.truncate(max(1, int(size * rng.uniform(0.1, 0.5)) // PAGE_BYTES) * PAGE_BYTES)


def spoil_root(path: Path) -> None:
    """Corrupts the magic number in LMDB's first meta page."""
    with path.open("r+b") as file:
        file.seek(16)
        file.write(b"\xff\xff\xff\xff")


class SimStore(Store):
    """A node's state store on a simulated disk."""

    def __init__(self, path: Path, *, disk: Disk) -> None:
        self._disk = disk
        super().__init__(path, map_size=MAP_BYTES)

    def commit(self) -> None:
        self._disk.check()
        super().commit()

    def install(self, path: Path, *, is_placeholder: bool = False) -> None:
        if self._disk.will_fail_install:
            self._disk.will_fail_install, self._disk.has_failed = False, True
            raise lmdb.DiskError("Input/output error")
        super().install(path, is_placeholder=is_placeholder)


class SimBackground:
    """Replaces a background thread. Each task takes the disk's latency, and a crash discards the unfinished tasks."""

    def __init__(self, timeline: Timeline, rng: random.Random, disk: Disk, wake: Callable[[], None]) -> None:
        self._timeline = timeline
        self._rng = rng
        self._disk = disk
        self._wake = wake
        self._waiting: deque[tuple[Callable[[], Any], Callable[[Any, Exception | None], None]]] = deque()
        self._ended: deque[tuple[Callable[[Any, Exception | None], None], Any, Exception | None]] = deque()
        self._is_paused = False
        self._is_closed = False
        self._since_us = 0

    @property
    def waited_us(self) -> int:
        """How long the current task has taken so far."""
        return self._timeline.now_us - self._since_us if self._waiting else 0

    def submit(self, work: Callable[[], Any], done: Callable[[Any, Exception | None], None]) -> None:
        if not self._waiting:
            self._since_us = self._timeline.now_us
        self._waiting.append((work, done))
        self._timeline.after(self._rng.randint(*self._disk.latency_us), self._run_one)

    def poll(self) -> None:
        while self._ended:
            done, result, error = self._ended.popleft()
            done(result, error)

    def close(self) -> None:
        self._is_closed = True
        self._waiting.clear()
        self._ended.clear()

    def pause(self) -> None:
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False
        for _ in range(len(self._waiting)):
            self._timeline.after(self._rng.randint(*self._disk.latency_us), self._run_one)

    def finish_one(self) -> None:
        """Runs the current task without its callback, as if it had reached the disk just before a crash."""
        if self._waiting:
            work, _ = self._waiting.popleft()
            try:
                self._disk.check()
                work()
            except (lmdb.Error, OSError):
                return

    def _run_one(self) -> None:
        if self._is_closed or self._is_paused or not self._waiting:
            return
        if self._disk.hangs:
            self._timeline.after(SECOND_US // 4, self._run_one)
            return
        self._since_us = self._timeline.now_us
        work, done = self._waiting.popleft()
        try:
            self._disk.check()
            self._ended.append((done, work(), None))
        except Exception as error:  # noqa: BLE001  passed to the caller, as a thread would
            self._ended.append((done, None, error))
        self._wake()
