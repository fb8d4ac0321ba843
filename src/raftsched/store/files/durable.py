"""Creates files and directories so that they survive a power loss.

Until a directory is synced, a power loss may undo the creation, renaming or removal of its entries.
"""

import os
from pathlib import Path

from raftsched.common import system


def sync_directory(directory: Path) -> None:
    """Makes the creations, renames and removals in this directory survive a power loss. Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        system.sync_file(descriptor)
    finally:
        os.close(descriptor)


def make_directory(directory: Path) -> None:
    """Creates the directory, accessible only to this user, and its missing parents. Raises OSError."""
    missing = [one for one in (directory, *directory.parents) if not one.exists()]
    # The data includes jobs' payloads, which other users must not read.
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for made in missing:
        sync_directory(made.parent)


def write_file(file: Path, text: str) -> None:
    """Replaces the file atomically and durably: after a crash it has the old text or the new. Raises OSError."""
    new = file.with_name(f"{file.name}.new")
    with new.open("w", encoding="utf-8") as opened:
        opened.write(text)
        opened.flush()
        system.sync_file(opened.fileno())
    new.rename(file)
    sync_directory(file.parent)
