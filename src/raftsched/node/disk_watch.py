"""Decides whether the cluster has enough disk space to accept new work, as this node sees it.

Each node measures its own disk, and reports to its peers when the disk is *low*: its usable space is below a threshold,
the *reserve*. One full disk stops only one node, which the cluster tolerates. So new work is refused only if no
majority would remain once all the low disks had filled up.
"""

import logging
import shutil
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple, Protocol

import lmdb

from raftsched.dispatch.cluster_view import DiskView
from raftsched.model import disk_capacity
from raftsched.model.errors import DisksNearlyFull, RaftschedError
from raftsched.node.disk_relief import DiskRelief
from raftsched.store.environment import Store

logger = logging.getLogger(__name__)

MEASURE_EVERY_S = 1.0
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
    ) -> None:
        self._relief = relief
        self._node_id = node_id
        self._store = store
        self._reserve = reserve
        self._measure = measure
        self._started_s = now_s
        self._due_s = now_s
        self.reading: DiskReading | None = None
        # This node's usable bytes while its disk is low, and otherwise None.
        self.low_space_bytes: int | None = None
        # The usable bytes and the reserve, for the alarm that is raised well before the disk is low. None while there
        # is plenty of space.
        self.full_disk: DiskView | None = None
        # By peer: the monotonic time of its last report, and its usable bytes if its disk was low.
        self._peer_reports: dict[int, tuple[float, int | None]] = {}
        # Why work is refused: the low nodes as (id, usable bytes), and the silent nodes. None while work is accepted.
        self._refused_for: tuple[list[tuple[int, int]], list[int]] | None = None

    def reported(self, node_id: int, low_space_bytes: int | None, now_s: float) -> None:
        """Records a peer's report: its usable bytes if its disk is low, and otherwise None."""
        self._peer_reports[node_id] = now_s, low_space_bytes

    def poll(self, voters: Collection[int], now_s: float) -> bool:
        """Measures the disk about once a second, and updates the decision.

        Returns whether this node's disk has become low, or stopped being low, so that the peers must be notified.
        """
        if self._measure is None or now_s < self._due_s:
            return False
        self._due_s = now_s + MEASURE_EVERY_S
        was_short = self.low_space_bytes is not None
        self._measure_disk(self._measure, now_s)
        self._update_refusal(voters, now_s)
        return was_short != (self.low_space_bytes is not None)

    def refusal(self) -> DisksNearlyFull | None:
        """Returns the error with which new work is refused, or None if it is accepted."""
        if (reason := self._refused_for) is None:
            return None
        short, silent = reason
        disks = ", ".join(
            [
                *(f"node {node} has room for {usable >> 20:,} MiB" for node, usable in short),
                *(f"node {node} does not respond" for node in silent),
            ]
        )
        return DisksNearlyFull(
            f"The disks of the nodes are nearly full ({disks}), so new work is refused. Registered jobs continue to"
            " run. Delete jobs that are no longer needed, or free space on these disks.",
            nodes=",".join(str(node) for node, _ in short),
            room_bytes=",".join(str(usable) for _, usable in short),
        )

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
        self.low_space_bytes = usable if is_short else None
        self.full_disk = (
            DiskView(usable, reserve) if disk_capacity.is_nearly_short(usable, usage.total, reserve) else None
        )
        if self._relief and self._relief.poll(free=usage.free, reusable=reusable, reserve=reserve, now_s=now_s):
            self._due_s = now_s + RELEASE_EVERY_S

    def _update_refusal(self, voters: Collection[int], now_s: float) -> None:
        short: list[tuple[int, int]] = []
        silent: list[int] = []
        for node in sorted(voters):
            reported_s, low_space_bytes = self._peer_reports.get(node, (self._started_s, None))
            if node == self._node_id:
                reported_s, low_space_bytes = now_s, self.low_space_bytes
            if reported_s < now_s - SILENT_AFTER_S:
                silent.append(node)
            elif low_space_bytes is not None:
                short.append((node, low_space_bytes))
        would_be_left = len(voters) - len(silent) - len(short)
        is_refused = bool(short) and would_be_left < len(voters) // 2 + 1
        was_refused, self._refused_for = self._refused_for is not None, (short, silent) if is_refused else None
        if refusal := self.refusal():
            if not was_refused:
                logger.warning("%s", refusal)
        elif was_refused:
            logger.warning("new work is accepted again: the disks have enough free space")
