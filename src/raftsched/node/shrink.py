"""Implements `raftsched shrink`: replaces a stopped node's state file by a copy without free pages.

One rename puts the synced and verified copy in place. After a crash, the node therefore has either the old file or the
new one, and both have the same rows. The log is not touched, so the node keeps its vote.
"""

import os
import shutil
from pathlib import Path
from typing import NamedTuple

from raftsched.model.errors import StoreCorrupt
from raftsched.node import corruption_note
from raftsched.node.repair import STATE, checked_files, open_state
from raftsched.store.content import content_hash
from raftsched.store.environment import STAGED_NAME, read_copy
from raftsched.store.files.disk_space import allocated_bytes
from raftsched.store.image import write_copy


class Shrunk(NamedTuple):
    """The disk space that the state file occupied, and that it occupies now."""

    before_bytes: int
    after_bytes: int


def shrink(data_dir: Path) -> Shrunk:
    """Shrinks the state file, which no process may have open. Raises StoreCorrupt, OtherFormat and OSError."""
    corruption_note.raise_if_present(data_dir)
    directory = data_dir / STATE
    # If this process is killed, the store deletes the copy when it is next opened.
    data, copy = directory / "data.mdb", directory / STAGED_NAME
    old, before_bytes = data.stat(), allocated_bytes(data)
    with checked_files(directory), open_state(directory) as store:
        try:
            # A store that has applied no entry has nothing to gain, and `install` would refuse its copy.
            if write_copy(store, copy).applied_index:
                # The copy gets the old file's owner, because this command may run as root and the node as another user.
                os.chown(copy, old.st_uid, old.st_gid)
                shutil.copymode(data, copy)
                with store.read() as view, store.readahead.scanning(), read_copy(copy) as copied:
                    if content_hash(copied) != content_hash(view):
                        raise StoreCorrupt(f"the copy of {data} differs from it, so the file was left unchanged")
                store.install(copy)
        finally:
            copy.unlink(missing_ok=True)
    return Shrunk(before_bytes, allocated_bytes(data))
