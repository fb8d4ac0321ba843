"""Decides whether the cluster has enough disk space to accept new work, and to run it, as this node sees it.

Each node measures its own disk, and reports to its peers. One full disk stops only one node, which the cluster
tolerates. So each stage begins only if no majority would remain without the disks that have reached it:

1. A *low* disk is below its reserve. New work is refused.
2. A *critical* disk is below half of its reserve. Work is *suspended*: nothing fires, and nothing is leased.
3. A disk without headroom is down to a quarter. disk_gate.py defers the reports of the handlers that still run.
"""

import logging
import math
import shutil
from collections import deque
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple, Protocol

import lmdb

from raftsched.dispatch.cluster_view import DiskView
from raftsched.model import disk_capacity, disk_refusal
from raftsched.model.errors import DisksNearlyFull, RaftschedError
from raftsched.node.disk_relief import DiskRelief
from raftsched.store.environment import Store

logger = logging.getLogger(__name__)

MEASURE_EVERY_S = 1.0
# The interval while entries arrive and the headroom is not ample. Large entries are measured even sooner.
MEASURE_BUSY_EVERY_S = 0.1
# This is far more than all nodes have in flight, or write between two measurements.
AMPLE_HEADROOM_BYTES = 2 << 30
# A command's bytes are written to the log, and to the state.
COPIES = 2
# The time in which workers report what they have kept back, once the disks have space again.
AFTERMATH_S = 60.0
# The interval between polls while `DiskRelief` is returning the store's free pages to the file system.
RELEASE_EVERY_S = 0.1
# A node that has not reported for this long may be down, so it does not count towards the majority that would remain.
SILENT_AFTER_S = 10.0


class Usage(Protocol):
    """The result of shutil.disk_usage, in bytes."""

    @property
    def total(self) -> int: ...

    @property
    def free(self) -> int: ...


class DiskReading(NamedTuple):
    """One measurement, in bytes.

    `free` is the file system's free space. `usable` adds some of the free space inside the node's own files
    (model/disk_capacity.py). `reserve` is the usable space below which the disk is low. `total` is the file
    system's size, and `reusable` that of the state's free pages and of the ballast.
    """

    free: int
    usable: int
    reserve: int
    total: int = 0
    reusable: int = 0


class Writes(NamedTuple):
    """The bytes that this process has appended to its log, the log's last index, and the state's committed index."""

    appended_bytes: int = 0
    last_index: int = 0
    committed_index: int = 0


class _Disk(NamedTuple):
    """What is known of one member's disk, with the monotonic time and this node's `appended_bytes` at that moment."""

    known_s: float
    low_space_bytes: int | None = None
    headroom_bytes: int | None = None
    is_critical: bool = False
    appended_bytes: int = 0


Measure = Callable[[Path], Usage]
measure_disk: Measure = shutil.disk_usage


class DiskWatch:
    """This node's measurements and its peers' reports. The core thread changes them; any thread may call `refusal`.

    With `reserve` None, the reserve is derived from the disk's size. With `measure` None, nothing is measured or
    refused.
    """

    def __init__(
        self,
        *,
        node_id: int,
        store: Store,
        reserve: int | None,
        measure: Measure | None,
        now_s: float,
        relief: DiskRelief | None = None,
        writes: Callable[[], Writes] = Writes,
    ) -> None:
        self._relief = relief
        self._writes = writes
        # The writes at the last measurement that the committed state includes, and at all later ones.
        self._measured = deque([writes()])
        self._node_id = node_id
        self._store = store
        self._reserve = reserve
        self._measure = measure
        self._started_s = now_s
        self._due_s = self._measured_s = now_s
        self.reading: DiskReading | None = None
        # This node's usable bytes while its disk is low, and otherwise None.
        self.low_space_bytes: int | None = None
        # The usable bytes and the reserve, for the alarm that is raised well before the disk is low. None while there
        # is plenty of space.
        self.full_disk: DiskView | None = None
        # Of this node's disk; see model/disk_capacity.py. The headroom is None without a measurement or a reserve.
        self.floor_bytes = 0
        self.headroom_bytes: int | None = None
        self.is_critical = False
        # Each peer's last report, and whether the decision has yet to consider one.
        self._peer_reports: dict[int, _Disk] = {}
        self._has_news = False
        # The `appended_bytes` at which the disks of a majority are expected to have no headroom.
        self._full_at_bytes = math.inf
        # Whether the headroom of a majority was ample at the last decision.
        self.is_ample = True
        # Whether any live node's disk is so close to its reserve that no migration or delay may grow the state.
        self.is_any_tight = False
        # Whether this node's disk would be nearly full if it lost a third of its usable space.
        self.is_near_warning = False
        # Why work is refused: the low nodes as (id, usable bytes), and the silent nodes. None while work is accepted.
        self._refused_for: tuple[list[tuple[int, int]], list[int]] | None = None
        # Invariant: suspended work is also refused.
        self.is_suspended = False
        # The monotonic time at which the aftermath of the last suspension ends.
        self.suspended_until_s = -math.inf

    @property
    def needs_close_watch(self) -> bool:
        """Whether a burst of writes could use up the headroom of this node's own disk."""
        return self.headroom_bytes is not None and self.headroom_bytes < AMPLE_HEADROOM_BYTES

    def reported(
        self,
        node_id: int,
        low_space_bytes: int | None,
        now_s: float,
        *,
        headroom_bytes: int | None = None,
        is_critical: bool = False,
    ) -> None:
        """Records a peer's report, which has that peer's attributes of the same names."""
        appended_bytes = self._writes().appended_bytes
        self._peer_reports[node_id] = _Disk(now_s, low_space_bytes, headroom_bytes, is_critical, appended_bytes)
        self._has_news = True

    def poll(self, voters: Collection[int], now_s: float) -> bool:
        """Measures the disk if that is due, and updates the decision. Returns whether the peers must be notified."""
        if self._measure is None:
            return False
        before, has_grown = (self.low_space_bytes is None, self.is_critical), False
        if self.needs_close_watch:
            writes, measured = self._writes(), self._measured[-1]
            has_grown = writes.appended_bytes - measured.appended_bytes > self.floor_bytes // 8
            if writes != measured:
                self._due_s = min(self._due_s, self._measured_s + MEASURE_BUSY_EVERY_S)
        if has_grown or now_s >= self._due_s:
            self._measured_s, self._due_s, self._has_news = now_s, now_s + MEASURE_EVERY_S, True
            self._measure_disk(self._measure, now_s)
        if self._has_news:
            self._has_news = False
            self._decide(voters, now_s)
        return has_grown or before != (self.low_space_bytes is None, self.is_critical)

    def admissible_bytes(self) -> float:
        """Returns the size of the commands that fit into a majority's headroom, after all that is in the log."""
        return self._full_at_bytes - self._writes().appended_bytes

    def refusal(self) -> DisksNearlyFull | None:
        """Returns the error with which new work is refused, or None if it is accepted."""
        if (reason := self._refused_for) is None:
            return None
        return disk_refusal.make_refusal(*reason, is_suspended=self.is_suspended)

    def _measure_disk(self, measure: Measure, now_s: float) -> None:
        try:
            usage, reusable = measure(self._store.path), self._store.reusable_bytes()
            ballast = self._relief.ballast_bytes if self._relief else 0
        except (OSError, lmdb.Error, RaftschedError):
            # The last measurement stays in effect. A persistent fault also makes the store's writes fail, and is
            # reported there.
            return
        reserve = disk_capacity.default_reserve(usage.total) if self._reserve is None else self._reserve
        usable = disk_capacity.usable_bytes(usage.free, reusable + ballast)
        self.reading = DiskReading(usage.free, usable, reserve, usage.total, reusable + ballast)
        is_short = disk_capacity.is_short(usable, reserve, was_short=self.low_space_bytes is not None)
        unwritten = self._unwritten_bytes()
        self.floor_bytes = floor = disk_capacity.floor_bytes(reserve, usage.total)
        if floor:
            self.headroom_bytes = disk_capacity.headroom_bytes(usage.free, reusable, floor) - unwritten
            self.is_critical = disk_capacity.is_critical(self.headroom_bytes, floor, was_critical=self.is_critical)
        self.low_space_bytes = usable if is_short or self.is_critical else None
        self.full_disk = (
            DiskView(usable, reserve) if disk_capacity.is_nearly_short(usable, usage.total, reserve) else None
        )
        self.is_near_warning = disk_capacity.is_nearly_short(usable * 2 // 3, usage.total, reserve)
        if self._relief and self._relief.poll(free=usage.free, reusable=reusable, reserve=reserve, now_s=now_s):
            self._due_s = now_s + RELEASE_EVERY_S

    def _unwritten_bytes(self) -> int:
        """Notes a measurement. Returns an upper bound on the size of the entries that the state's file lacks."""
        measured, writes = self._measured, self._writes()
        if writes != measured[-1]:
            measured.append(writes)
        while len(measured) > 1 and min(measured[1].last_index, writes.last_index) <= writes.committed_index:
            measured.popleft()
        return writes.appended_bytes - measured[0].appended_bytes

    def _decide(self, voters: Collection[int], now_s: float) -> None:
        appended_bytes = self._measured[-1].appended_bytes
        own = _Disk(now_s, self.low_space_bytes, self.headroom_bytes, self.is_critical, appended_bytes)
        known = self._peer_reports | {self._node_id: own}
        disks = {node: known.get(node, _Disk(self._started_s)) for node in sorted(voters)}
        live = {node: disk for node, disk in disks.items() if disk.known_s >= now_s - SILENT_AFTER_S}
        # The number of live nodes that the cluster can do without.
        spare = max(0, len(live) - (len(voters) // 2 + 1))
        full_at = sorted(
            disk.appended_bytes + disk.headroom_bytes // COPIES
            for disk in live.values()
            if disk.headroom_bytes is not None
        )
        self._full_at_bytes = full_at[spare] if len(full_at) > spare else math.inf
        self.is_ample = COPIES * self.admissible_bytes() >= AMPLE_HEADROOM_BYTES
        short = [(node, disk.low_space_bytes) for node, disk in live.items() if disk.low_space_bytes is not None]
        least_bytes = disk_capacity.tight_headroom_bytes(self.reading.reserve if self.reading else 0)
        headrooms = [disk.headroom_bytes for disk in live.values() if disk.headroom_bytes is not None]
        self.is_any_tight = bool(short) or any(headroom < least_bytes for headroom in headrooms)
        before = self._refused_for is not None, self.is_suspended
        self._refused_for = (short, sorted(disks.keys() - live)) if len(short) > spare else None
        self.is_suspended = sum(live[node].is_critical for node, _ in short) > spare
        if self.is_suspended:
            self.suspended_until_s = now_s + AFTERMATH_S
        if before != (self._refused_for is not None, self.is_suspended):
            logger.warning("%s", self.refusal() or "new work is accepted again: the disks have enough free space")
