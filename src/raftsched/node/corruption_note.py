"""The *corruption note*: a marker file which says that the node's data is corrupt or differs from its peers'.

A node refuses to start while the file exists in its data directory, and `raftsched repair` removes it. Without the
file, a restart would forget corruption that only a comparison with the peers had revealed. The node could then serve
wrong data, become leader, and send that data to other nodes in a snapshot.
"""

from pathlib import Path

from raftsched.common import system
from raftsched.model.errors import StoreCorrupt
from raftsched.store.files.durable import sync_directory

NAME = "damaged.txt"


def write(data_dir: Path, problem: str) -> None:
    """Durably writes the note, with `problem` as its text. Raises OSError."""
    # The note is written directly, and not renamed from a temporary file. On a full disk that leaves at least an empty
    # file, which also keeps the node from starting.
    with (data_dir / NAME).open("w", encoding="utf-8") as file:
        file.write(f"{problem}\n")
        file.flush()
        system.sync_file(file.fileno())
    sync_directory(data_dir)


def raise_if_present(data_dir: Path) -> None:
    """Raises StoreCorrupt, with the note's text, if the note exists."""
    note = data_dir / NAME
    if note.exists():
        raise StoreCorrupt(f"{note} says: {note.read_text(encoding='utf-8', errors='replace').strip()}")


def remove(data_dir: Path) -> None:
    """Durably removes the note, if it exists. Raises OSError."""
    (data_dir / NAME).unlink(missing_ok=True)
    sync_directory(data_dir)
