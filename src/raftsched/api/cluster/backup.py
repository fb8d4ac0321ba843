"""A backup of the state as a stream; from a copy on disk, so that a slow receiver does not hold up the store."""

import asyncio
import errno
import uuid
from collections.abc import AsyncGenerator, Callable
from pathlib import Path
from typing import TypeVar

from raftsched.api.ports import Core
from raftsched.model.errors import DiskFull, TooManyRequests
from raftsched.store.environment import Store, level_of_copy
from raftsched.store.files.backup_file import backup_chunks, describe

T = TypeVar("T")


class Backups:
    """One per server; one backup at a time, since each needs as much disk as the state."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # The caller for whom a backup is being made.
        self._receiver = ""

    async def stream(self, receiver: str) -> AsyncGenerator[bytes, None]:
        """Streams a backup of the committed state. Raises DiskFull, and TooManyRequests during another backup."""
        if self._receiver:
            raise TooManyRequests(f"This node is already making a backup for {self._receiver}.")
        self._receiver = receiver
        store = self._core.store
        copy = _copy_path(store)
        try:
            known = await self._core.status()
            try:
                state = await _run_to_completion(lambda: store.copy_to(copy))
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    raise DiskFull(f"node {known.node_id} has no room for a backup: {error.strerror}") from error
                raise
            header = describe(
                state,
                size=copy.stat().st_size,
                cluster_id=known.cluster_id,
                node=known.node_id,
                version=known.version,
                level=level_of_copy(copy),
            )
            # The file has just been written, so a piece costs the loop well under a millisecond.
            for piece in backup_chunks(header, copy):
                yield piece
        finally:
            try:
                # Deleting a large copy takes seconds. It runs on a thread, so that this node still hears its workers.
                await _run_to_completion(lambda: copy.unlink(missing_ok=True))
            finally:
                self._receiver = ""


async def _run_to_completion(call: Callable[[], T]) -> T:
    """Runs the call on a thread, to its end even if the caller leaves.

    A copy that is being made cannot be stopped, and a finished copy must be removed.
    """
    running = asyncio.ensure_future(asyncio.to_thread(call))
    cancelled: asyncio.CancelledError | None = None
    while not running.done():
        try:
            await asyncio.wait([running])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled
    return running.result()


def _copy_path(store: Store) -> Path:
    """The copy lies among the outgoing snapshots, whose directory is cleared at the next start."""
    directory = store.path.parent / "snapshots"
    directory.mkdir(exist_ok=True)
    return directory / f"backup-{uuid.uuid4().hex}.snapshot"
