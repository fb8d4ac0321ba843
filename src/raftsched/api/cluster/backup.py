"""Streams a backup of the node's state, for the Backup call of ClusterService.

The state is read twice, and never copied: the first pass finds the size and the root pages, with which the file begins.
"""

import asyncio
import errno
from collections.abc import AsyncGenerator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import TypeVar

from raftsched.api.ports import Core
from raftsched.model.errors import DiskFull, TooManyRequests
from raftsched.state.queries.cluster import backup_contents
from raftsched.store.files.backup_file import backup_chunks
from raftsched.store.image import Image
from raftsched.store.scan import Scan
from raftsched.v1.cluster_pb2 import BackupResponse

T = TypeVar("T")

# The pieces that are read in one call on a thread. A busy event loop takes milliseconds to start the next call.
_PIECES_AT_ONCE = 8


class Backups:
    """Makes a server's backups, one at a time, since each reads the whole state."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # The address of the client whose backup is in progress, or "" if there is none.
        self._receiver = ""
        # The pace charges a scan for all work of its thread, so backups have their own.
        self._thread = ThreadPoolExecutor(1, "backup")

    async def stream(self, receiver: str) -> AsyncGenerator[BackupResponse, None]:
        """Streams a backup of the committed state. Raises DiskFull, and TooManyRequests during another backup."""
        if self._receiver:
            raise TooManyRequests(f"This node is already making a backup for {self._receiver}.")
        self._receiver = receiver
        scan = Scan(self._core.store, passes=2)
        try:
            known = await self._core.status()
            image, contents = await self._run_to_completion(
                lambda: scan.begin(lambda view: (Image(view, scan.batches), backup_contents(view)))
            )
            first_pass = image.pieces()
            while await self._take_some(first_pass):
                pass
            header = image.backup_header(cluster_id=known.cluster_id, node=known.node_id, version=known.version)
            chunks = iter(backup_chunks(header, image.pieces()))
            yield BackupResponse(data=next(chunks), contents=contents)
            while some := await self._take_some(chunks):
                for chunk in some:
                    yield BackupResponse(data=chunk)
        except OSError as error:
            if error.errno == errno.ENOSPC:
                raise DiskFull(f"the node has too little free space for a backup: {error.strerror}") from error
            raise
        finally:
            try:
                # Closing may delete a large file, which would keep the event loop from receiving worker heartbeats.
                await self._run_to_completion(scan.close)
            finally:
                self._receiver = ""

    async def _take_some(self, pieces: Iterator[bytes]) -> list[bytes]:
        return await self._run_to_completion(lambda: list(islice(pieces, _PIECES_AT_ONCE)))

    async def _run_to_completion(self, call: Callable[[], T]) -> T:
        """Runs `call` on the thread, and waits for it even if the task is cancelled, which is raised afterwards.

        A thread cannot be interrupted, and a scan that it begins must not outlive the call.
        """
        running = asyncio.get_running_loop().run_in_executor(self._thread, call)
        cancelled: asyncio.CancelledError | None = None
        while not running.done():
            try:
                await asyncio.wait([running])
            except asyncio.CancelledError as error:
                cancelled = error
        if cancelled is not None:
            raise cancelled
        return running.result()
