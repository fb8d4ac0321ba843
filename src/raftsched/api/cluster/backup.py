"""Streams a backup of the node's state, for the Backup call of ClusterService.

The store is first copied to a temporary file, and the stream reads that copy. A slow client therefore does not keep a
read transaction open on the live store.
"""

import asyncio
import errno
import uuid
from collections.abc import AsyncGenerator, Callable
from pathlib import Path
from typing import TypeVar

from raftsched.api.ports import Core
from raftsched.model.errors import DiskFull, TooManyRequests
from raftsched.state.queries.cluster import backup_contents
from raftsched.store.environment import Store, level_of, read_copy
from raftsched.store.files.backup_file import backup_chunks, describe
from raftsched.v1.cluster_pb2 import BackupResponse

T = TypeVar("T")


class Backups:
    """Makes a server's backups, one at a time, since each needs as much free disk space as the state occupies."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # The address of the client whose backup is in progress, or "" if there is none.
        self._receiver = ""

    async def stream(self, receiver: str) -> AsyncGenerator[BackupResponse, None]:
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
                    raise DiskFull(
                        f"node {known.node_id} has too little free space for a backup: {error.strerror}"
                    ) from error
                raise
            with read_copy(copy) as view:
                level, contents = level_of(view), backup_contents(view)
            header = describe(
                state,
                size=copy.stat().st_size,
                cluster_id=known.cluster_id,
                node=known.node_id,
                version=known.version,
                level=level,
            )
            # The file was just written and is in the page cache, so reading a chunk blocks the event loop for well
            # under a millisecond.
            for number, piece in enumerate(backup_chunks(header, copy)):
                yield BackupResponse(data=piece, contents=None if number else contents)
        finally:
            try:
                # Deleting a large file takes seconds. Do it on a thread, so that the event loop still receives worker
                # heartbeats.
                await _run_to_completion(lambda: copy.unlink(missing_ok=True))
            finally:
                self._receiver = ""


async def _run_to_completion(call: Callable[[], T]) -> T:
    """Runs `call` on a thread and waits for it to finish, even if the task is cancelled. Cancellation is raised
    afterwards.

    A copy in progress cannot be interrupted, and its file can be deleted only once the copy has finished.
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
    """Returns a new path in the snapshot directory. That directory is cleared at startup, so a crash leaks no file."""
    directory = store.path.parent / "snapshots"
    directory.mkdir(exist_ok=True)
    return directory / f"backup-{uuid.uuid4().hex}.snapshot"
