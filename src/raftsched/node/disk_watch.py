"""Whether the nodes' disks have room for new work, as one of the nodes sees it.

Each tells the others when its own has not. One full disk ends one node, which the others can do without: new work is
refused when no majority would be left if all disks that are short of room filled up.
"""

import logging
import shutil
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple, Protocol

import lmdb

from raftsched.dispatch.cluster_view import DiskView
from raftsched.model import disk_room
from raftsched.model.errors import DisksNearlyFull, RaftschedError
from raftsched.node.disk_relief import DiskRelief
from raftsched.store.environment import Store

logger = logging.getLogger(__name__)

MEASURE_EVERY_S = 1.0
# The pause between steps while space goes back to the disk.
RELEASE_EVERY_S = 0.1
# A node that has been silent for so long may have ended, and does not count as having room.
SILENT_AFTER_S = 10.0


class Usage(Protocol):
    """The result of shutil.disk_usage, in bytes."""

    @property
    def total(self) -> int: ...

    @property
    def free(self) -> int: ...


class DiskReading(NamedTuple):
    """A measurement in bytes; model/disk_room.py defines room and reserve."""

    free: int
    room: int
    reserve: int


Measure = Callable[[Path], Usage]
measure_disk: Measure = shutil.disk_usage


class DiskWatch:
    """Runs on the core thread; any thread may ask for `refusal`. `reserve` None: by the disk's size."""

    def __init__(
        self,
        *,
        node_id: int,
        store: Store,
        reserve: int | None,
        measure: Measure | None,
        now_s: float,
        relief: DiskRelief | None = None,
    ) -> None:
        self._relief = relief
        self._node_id = node_id
        self._store = store
        self._reserve = reserve
        self._measure = measure
        self._started_s = now_s
        self._due_s = now_s
        self.reading: DiskReading | None = None
        # The room of this node while it is short of it; None: there is enough.
        self.little_room: int | None = None
        # The same, from long before that on.
        self.full_disk: DiskView | None = None
        # For each other node: when it was last heard, and its room if that was little.
        self._others: dict[int, tuple[float, int | None]] = {}
        # The nodes that are short of room, with their free bytes, and the silent ones; only while work is refused.
        self._refused_for: tuple[list[tuple[int, int]], list[int]] | None = None

    def reported(self, node_id: int, little_room: int | None, now_s: float) -> None:
        """Takes note of another node's report on its disk."""
        self._others[node_id] = now_s, little_room

    def step(self, voters: Collection[int], now_s: float) -> bool:
        """Looks again once a second. Whether the others are to be told now: this node's disk has become short of room,
        or is not any more."""
        if self._measure is None or now_s < self._due_s:
            return False
        self._due_s = now_s + MEASURE_EVERY_S
        was_short = self.little_room is not None
        self._look(self._measure, now_s)
        self._judge(voters, now_s)
        return was_short != (self.little_room is not None)

    def refusal(self) -> DisksNearlyFull | None:
        """The error with which new work is refused; None: it is welcome."""
        if (reason := self._refused_for) is None:
            return None
        short, silent = reason
        disks = ", ".join(
            [
                *(f"node {node} has room for {room >> 20:,} MiB" for node, room in short),
                *(f"node {node} does not answer" for node in silent),
            ]
        )
        return DisksNearlyFull(
            f"The disks of the nodes are nearly full ({disks}), so no new work is taken, while what is registered goes"
            " on. Delete jobs that are not needed any more, or make room on these disks.",
            nodes=",".join(str(node) for node, _ in short),
            room_bytes=",".join(str(room) for _, room in short),
        )

    def _look(self, measure: Measure, now_s: float) -> None:
        try:
            usage, reusable = measure(self._store.path), self._store.reusable_bytes()
            ballast = self._relief.ballast_bytes if self._relief else 0
        except (OSError, lmdb.Error, RaftschedError):
            # The last measurement stands. A lasting fault also meets the writer, which reports it.
            return
        reserve = disk_room.default_reserve(usage.total) if self._reserve is None else self._reserve
        room = disk_room.room(usage.free, reusable + ballast)
        self.reading = DiskReading(usage.free, room, reserve)
        is_short = disk_room.is_short(room, reserve, was_short=self.little_room is not None)
        self.little_room = room if is_short else None
        self.full_disk = DiskView(room, reserve) if disk_room.is_nearly_short(room, usage.total, reserve) else None
        if self._relief and self._relief.step(free=usage.free, reusable=reusable, reserve=reserve, now_s=now_s):
            self._due_s = now_s + RELEASE_EVERY_S

    def _judge(self, voters: Collection[int], now_s: float) -> None:
        short: list[tuple[int, int]] = []
        silent: list[int] = []
        for node in sorted(voters):
            heard_s, little_room = self._others.get(node, (self._started_s, None))
            if node == self._node_id:
                heard_s, little_room = now_s, self.little_room
            if heard_s < now_s - SILENT_AFTER_S:
                silent.append(node)
            elif little_room is not None:
                short.append((node, little_room))
        would_be_left = len(voters) - len(silent) - len(short)
        is_refused = bool(short) and would_be_left < len(voters) // 2 + 1
        was_refused, self._refused_for = self._refused_for is not None, (short, silent) if is_refused else None
        if refusal := self.refusal():
            if not was_refused:
                logger.warning("%s", refusal)
        elif was_refused:
            logger.warning("new work is taken again: the disks have room")
