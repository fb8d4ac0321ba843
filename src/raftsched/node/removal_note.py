"""The *removal note*: a marker file which says that the node was no member of its cluster when it last had contact.

A removed node may never receive the log entry of its removal, and learn of it only because the members refuse it. If it
then restarted alone, it would take itself for the last survivor, and give a stale backup. Only backups read the note.
"""

import asyncio
import logging
from pathlib import Path

from raftsched.store.files.durable import sync_directory, write_file
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

NAME = "not-a-member.txt"


class RemovalNote:
    """Writes the note when the node is no member, and removes it when the node serves. Used on the event loop."""

    def __init__(self, data_dir: Path) -> None:
        self._file = data_dir / NAME
        # Whether the note should exist. Each change is tried once, so that a full disk does not flood the log.
        self._is_wanted = self._file.exists()

    async def follow(self, health: int) -> None:
        """Updates the note for a value of raftsched.v1.NodeHealth."""
        if health == (cluster_pb2.NODE_HEALTH_SERVING if self._is_wanted else cluster_pb2.NODE_HEALTH_NOT_A_MEMBER):
            self._is_wanted = not self._is_wanted
            try:
                await asyncio.to_thread(self._store)
            except OSError as error:
                logger.warning("cannot update %s: %s", self._file, error)

    def _store(self) -> None:
        if self._is_wanted:
            write_file(self._file, "This node was removed from its cluster, or has not been added yet.\n")
        else:
            self._file.unlink(missing_ok=True)
            sync_directory(self._file.parent)
