"""The file that names a data directory's owner. It is written before anything else in the directory."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from raftsched.store.files.durable import write_file

NAME = "node.json"
# Beside the state while a restore is under way, and after one that was cut off. Until it is gone no node may start.
RESTORING = "state.restoring"


@dataclass(frozen=True, slots=True)
class Identity:
    """Node ids are those of their cluster."""

    cluster_id: str
    node_id: int


def write(data_dir: Path, identity: Identity) -> None:
    """Raises OSError."""
    write_file(data_dir / NAME, json.dumps(asdict(identity)))


def remove(data_dir: Path) -> None:
    """Raises OSError."""
    (data_dir / NAME).unlink(missing_ok=True)
