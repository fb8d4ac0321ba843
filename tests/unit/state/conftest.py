"""Fixtures of the state machine's tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.state.support.machines import Node

pytest.register_assert_rewrite("tests.unit.state.support.any_order", "tests.unit.state.support.any_command")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    """A machine on an empty store; its rules are checked once more at the end."""
    made = Node(tmp_path / "state")
    yield made
    made.check()
    made.machine.close()
