"""The file that records which cluster and node a data directory belongs to.

It is written before the log and the state, so that no other node can start with them.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from raftsched.store.files.durable import write_file

NAME = "node.json"
# The staging directory of a restore, which an interrupted restore leaves behind. No node starts while it exists.
RESTORING = "state.restoring"


@dataclass(frozen=True, slots=True)
class Identity:
    """The owner of a data directory. A node id is unique only within its cluster."""

    cluster_id: str
    node_id: int


def write(data_dir: Path, identity: Identity) -> None:
    """Writes the identity file. Raises OSError."""
    write_file(data_dir / NAME, json.dumps(asdict(identity)))


def remove(data_dir: Path) -> None:
    """Removes the identity file, if it exists. Raises OSError."""
    (data_dir / NAME).unlink(missing_ok=True)
