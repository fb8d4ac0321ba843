"""A note in a node's directory that its state is damaged, or differs from the others': it counts until a repair.

Without it a restart would forget damage that only a comparison with the other nodes had shown, and the node would serve
wrong answers, lead, and fill others with them.
"""

import os
from pathlib import Path

from raftsched.model.errors import StoreCorrupt
from raftsched.store.files.durable import sync_directory

NAME = "damaged.txt"


def write(data_dir: Path, problem: str) -> None:
    """Raises OSError."""
    # The note is written in place: a full disk leaves at least an empty note, which counts too.
    with (data_dir / NAME).open("w", encoding="utf-8") as file:
        file.write(f"{problem}\n")
        file.flush()
        os.fsync(file.fileno())
    sync_directory(data_dir)


def refuse_if_there(data_dir: Path) -> None:
    """Raises StoreCorrupt."""
    note = data_dir / NAME
    if note.exists():
        raise StoreCorrupt(f"{note} says: {note.read_text(encoding='utf-8', errors='replace').strip()}")


def remove(data_dir: Path) -> None:
    """Raises OSError."""
    (data_dir / NAME).unlink(missing_ok=True)
    sync_directory(data_dir)
