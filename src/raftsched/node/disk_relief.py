"""Keeps a way out of a full disk open, so that deleting jobs is enough to reopen the cluster.

The space of deleted rows goes back to the disk when the disk needs it. A ballast file holds the space that a node needs
to start and to delete jobs once its disk is completely full. Only the operator removes the ballast: a node that did so
by itself would fill that space too, before anybody came.
"""

import logging
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from raftsched.model import disk_room
from raftsched.store.environment import Store
from raftsched.store.files import disk_space

logger = logging.getLogger(__name__)

BALLAST = "ballast"
# The time that one step may spend on making holes.
RELEASE_WITHIN_S = 0.02
# The pause after the file system has refused.
RETRY_AFTER_S = 60.0
# Steps that gain nothing are spaced out, up to this.
LONGEST_PAUSE_S = 16.0


class DiskRelief:
    """Runs on the core thread, between entries. `commit` ends the store's write transaction."""

    def __init__(self, store: Store, commit: Callable[[], None]) -> None:
        self._store = store
        self._commit = commit
        self._ballast = store.path.parent / BALLAST
        self._due_s = float("-inf")
        self._pause_s = 0.0

    @property
    def ballast_bytes(self) -> int:
        return disk_space.allocated_bytes(self._ballast)

    def step(self, *, free: int, reusable: int, reserve: int, now_s: float) -> bool:
        """Returns whether the disk gained space. Raises StoreCorrupt, and the errors of `commit`."""
        if now_s < self._due_s:
            return False
        if wanted := disk_room.to_release(free, reusable, reserve):
            self._commit()
        try:
            if wanted and self._store.release_free_pages(wanted, within_s=RELEASE_WITHIN_S):
                self._pause_s = 0.0
                return True
            if (size := disk_room.ballast(free, reusable, reserve)) and not self._ballast.exists():
                disk_space.allocate(self._ballast, size)
        except OSError as error:
            logger.warning("cannot set aside or give back disk space in %s: %s", self._ballast.parent, error)
            self._pause_s = RETRY_AFTER_S
        else:
            self._pause_s = min(2 * self._pause_s + 0.25, LONGEST_PAUSE_S) if wanted else 0.0
        self._due_s = now_s + self._pause_s
        return False


def advice(data_dir: Path) -> str:
    """The way out for a node that could not write; empty when removing its ballast would not help."""
    ballast = data_dir / BALLAST
    if not os.path.exists(ballast) or shutil.disk_usage(data_dir).free >= disk_space.allocated_bytes(ballast):
        return ""
    return f"run `rm {ballast}`, start the node, and delete jobs that are no longer needed"
