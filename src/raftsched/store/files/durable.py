"""Changes to directories that last: until a directory is synced, a power loss may take back the names it was given or
lost.
"""

import os
from pathlib import Path


def sync_directory(directory: Path) -> None:
    """Makes the creations, renames and removals in this directory survive a power loss. Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def make_directory(directory: Path) -> None:
    """Makes the directory and its missing parents, for this user only. Raises OSError."""
    missing = [one for one in (directory, *directory.parents) if not one.exists()]
    # Payloads are nobody else's business.
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for made in missing:
        sync_directory(made.parent)


def write_file(file: Path, text: str) -> None:
    """Writes the file whole or, whatever happens, leaves the old one. Raises OSError."""
    new = file.with_name(f"{file.name}.new")
    with new.open("w", encoding="utf-8") as opened:
        opened.write(text)
        opened.flush()
        os.fsync(opened.fileno())
    new.rename(file)
    sync_directory(file.parent)
