"""Frees the disk space that a node needs to start on a full disk, before it opens its files.

Work is suspended from the first measurement on (disk_watch.py), so the space stays available for deleting jobs.
"""

import logging
import math
import os
import shutil
from contextlib import closing
from pathlib import Path

import lmdb

from raftsched.common import system
from raftsched.model import disk_capacity
from raftsched.node import corruption_note
from raftsched.node.disk_relief import BALLAST
from raftsched.raft.log import RaftLog
from raftsched.raft.log_roots import check_roots
from raftsched.store.environment import Store, unusable
from raftsched.store.files import disk_space
from raftsched.store.files.pages import Pages
from raftsched.store.files.structure import check_structure

logger = logging.getLogger(__name__)


def make_room(data_dir: Path, reserve: int | None) -> None:
    """Gives up the ballast, then free pages, and then applied log entries, as far as needed.

    Raises the errors of opening the log and the state.
    """
    state, log = (data_dir / name / "data.mdb" for name in ("state", "log"))
    if not all(map(disk_space.allocated_bytes, (state, log))):
        return
    wanted = disk_capacity.full_ballast_bytes(
        reserve or disk_capacity.default_reserve(shutil.disk_usage(data_dir).total)
    )

    def lacks(size: int) -> bool:
        return shutil.disk_usage(data_dir).free < size

    if lacks(wanted) and (data_dir / BALLAST).exists():
        logger.warning("the disk is full: this node deletes %s in order to start", data_dir / BALLAST)
        (data_dir / BALLAST).unlink()
    if lacks(wanted):
        corruption_note.raise_if_present(data_dir)
        for data in (state, log):
            check_structure(data)
        check_roots(log)
        for data in (state, log):
            _release_free_pages(data, wanted)
    if lacks(wanted // 2):
        try:
            _compact_log(state, log)
        except lmdb.Error as error:
            raise unusable(log.parent, error) from error
        _release_free_pages(log, 2 * wanted)


def _release_free_pages(data: Path, wanted: int) -> None:
    with data.open("rb") as file:
        system.sync_file(file.fileno())
        newest = max(root.commit for root in Pages(file.fileno()).roots())
    try:
        disk_space.release_free_pages(data, freed_before=newest, wanted_bytes=wanted, within_s=math.inf)
    except OSError as error:
        logger.warning("cannot release disk space in %s: %s", data, error)


def _compact_log(state: Path, log_file: Path) -> None:
    """Deletes the entries that the state includes. The state's file must have been synced."""
    with closing(Store(state.parent, any_level=True)) as store, store.read() as view:
        applied_index = view.state().applied_index
    with closing(RaftLog(log_file.parent)) as log:
        end = min(applied_index, log.commit_index)
        # A deletion needs free pages itself, so the steps begin small.
        entries = 1
        while log.base_index < end:
            log.compact_to(min(end, log.base_index + entries))
            entries *= 2
            # Pages can be reused or released only after a further write.
            for _ in range(2):
                log.request_flush()
                log.flush()
                log.poll()


def advice(data_dir: Path) -> str:
    """Returns advice for the operator of a node that could not write, or "" unless a restart would gain space."""
    ballast = data_dir / BALLAST
    if not os.path.exists(ballast) or shutil.disk_usage(data_dir).free >= disk_space.allocated_bytes(ballast):
        return ""
    return "start the node again, which frees its ballast, and delete jobs that are no longer needed"
