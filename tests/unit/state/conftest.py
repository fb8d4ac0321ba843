"""Fixtures of the state machine's tests."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.model import levels
from raftsched.state.commands import fire
from raftsched.state.memory import profiles
from raftsched.state.rules.firing import fire_singly
from tests.unit.state.support.machines import Node

pytest.register_assert_rewrite("tests.unit.state.support.any_order", "tests.unit.state.support.any_command")


@pytest.fixture
def node_level() -> int:
    """The level of `node`. A test of the lowest level overrides this fixture."""
    return levels.HIGHEST


@pytest.fixture
def node(tmp_path: Path, node_level: int) -> Iterator[Node]:
    """A test node with an empty store. Its invariants are checked after the test."""
    made = Node(tmp_path / "state", level=node_level)
    yield made
    made.check()
    made.machine.close()


@pytest.fixture(params=["usual", "singly"])
def firing_path(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs a test twice: with the usual choice of path, and with every job sent through `fire_singly`."""
    if request.param == "singly":
        usual = profiles.decode_profile
        monkeypatch.setattr(
            profiles, "decode_profile", lambda *row, **how: replace(usual(*row, **how), fires_in_batches=False)
        )
        monkeypatch.setattr(fire_singly, "needs_decision", lambda *_arguments: True)
        # A job that still reached a batch would fail the test.
        monkeypatch.delattr(fire, "ExecutionBatch")
