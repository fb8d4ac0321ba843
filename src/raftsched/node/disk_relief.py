"""Makes a full disk recoverable, so that deleting jobs is enough for the cluster to accept work again.

LMDB never shrinks its file, so when the disk runs low, the pages of deleted rows are returned to the file system by
punching holes. A *ballast* file reserves the space that a node needs to start and to delete jobs on a completely full
disk. A running node gives up half of it to stay alive, and keeps the rest for its next start (start_room.py).
"""

import logging
import os
from collections.abc import Callable

from raftsched.model import disk_capacity
from raftsched.store.environment import Store
from raftsched.store.files import disk_space

logger = logging.getLogger(__name__)

BALLAST = "ballast"
# The time that one poll may spend on punching holes.
RELEASE_WITHIN_S = 0.02
# The pause after a file system error.
RETRY_AFTER_S = 60.0
# The longest backoff between polls that release nothing.
LONGEST_PAUSE_S = 16.0


class DiskRelief:
    """Releases free pages, and sizes the ballast.

    `DiskWatch` calls it on the core thread, between two applied log entries. `commit` ends the store's write
    transaction.
    """

    def __init__(self, store: Store, commit: Callable[[], None]) -> None:
        self._store = store
        self._commit = commit
        self._ballast = store.path.parent / BALLAST
        self._due_s = float("-inf")
        self._pause_s = 0.0

    @property
    def ballast_bytes(self) -> int:
        return disk_space.allocated_bytes(self._ballast)

    def poll(self, *, free: int, reusable: int, reserve: int, now_s: float) -> bool:
        """Releases free pages or creates the ballast, as needed. Returns whether the disk gained space.

        `free` is the disk's free bytes, `reusable` the bytes of free pages in the store, and `reserve` the threshold
        for refusing work. Raises StoreCorrupt, and the errors of `commit`.
        """
        if free < (half := disk_capacity.full_ballast_bytes(reserve) // 2) // 2 and self._shrink_ballast(half):
            return True
        if now_s < self._due_s:
            return False
        if wanted := disk_capacity.bytes_to_release(free, reusable, reserve):
            self._commit()
        try:
            if wanted and self._store.release_free_pages(wanted, within_s=RELEASE_WITHIN_S):
                self._pause_s = 0.0
                return True
            if (size := disk_capacity.ballast_size(free, reusable, reserve)) > self._ballast_length():
                disk_space.allocate(self._ballast, size)
        except OSError as error:
            logger.warning("cannot reserve or release disk space in %s: %s", self._ballast.parent, error)
            self._pause_s = RETRY_AFTER_S
        else:
            self._pause_s = min(2 * self._pause_s + 0.25, LONGEST_PAUSE_S) if wanted else 0.0
        self._due_s = now_s + self._pause_s
        return False

    def _ballast_length(self) -> int:
        return self._ballast.stat().st_size if self._ballast.exists() else 0

    def _shrink_ballast(self, size: int) -> bool:
        try:
            if self._ballast_length() <= size:
                return False
            os.truncate(self._ballast, size)
        except OSError as error:
            logger.warning("cannot shrink %s: %s", self._ballast, error)
            return False
        logger.warning("the disk is full: this node uses half of %s", self._ballast)
        return True
