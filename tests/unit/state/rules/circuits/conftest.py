from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.state.rules.circuits.fleet import Fleet
from tests.unit.state.support.machines import Node


@pytest.fixture
def fleet(tmp_path: Path, node_level: int) -> Iterator[Fleet]:
    """A fleet without workers. After the test, the invariants hold, and a restart finds the same circuits."""
    made = Fleet(node := Node(tmp_path / "state", level=node_level))
    yield made
    node.check()
    before = made.open, dict(node.machine.ejections)
    node.drop_memory()
    assert (sorted(made.open), node.machine.ejections) == (sorted(before[0]), before[1])
    node.machine.close()
