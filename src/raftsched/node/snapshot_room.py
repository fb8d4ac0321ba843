"""Decides whether a snapshot fits on this node's disk. It implements `FindRoom` for a real node."""

import logging
import shutil
from pathlib import Path

from raftsched.node.repair import SET_ASIDE_PREFIX, STATE
from raftsched.raft.ports import Shortage
from raftsched.store.files.disk_space import allocated_bytes
from raftsched.store.files.durable import sync_directory

logger = logging.getLogger(__name__)

# A snapshot leaves a fiftieth of the disk free for the node's own writes, but no more than this.
MOST_MARGIN_BYTES = 256 << 20


def find_room(data_dir: Path, needed_bytes: int) -> Shortage | None:
    """Deletes the states that `raftsched repair` has set aside, oldest first, if the snapshot fits only without them.

    They are kept in case no other node has the data, which a leader's snapshot rules out.
    """
    usage = shutil.disk_usage(data_dir)
    lacking = needed_bytes + min(usage.total // 50, MOST_MARGIN_BYTES) - usage.free
    if lacking <= 0:
        return None
    state_bytes = allocated_bytes(data_dir / STATE / "data.mdb")
    set_aside = {file: allocated_bytes(file) for file in sorted(data_dir.glob(f"{SET_ASIDE_PREFIX}*/{STATE}/data.mdb"))}
    if lacking > state_bytes + sum(set_aside.values()):
        return Shortage(lacking - sum(set_aside.values()), state_bytes)
    for file, size in set_aside.items():
        logger.warning("deleting %s to make room for a snapshot", file)
        try:
            file.unlink()
            sync_directory(file.parent)
        except OSError as error:
            logger.warning("cannot delete %s: %s", file, error)
            continue
        if (lacking := lacking - size) <= 0:
            return None
    return Shortage(lacking, state_bytes)
