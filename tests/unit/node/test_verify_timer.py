"""A cluster verifies itself at its interval, also when its nodes restart more often than that."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.node.config import NodeConfig
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.background import InlineBackground
from raftsched.v1 import cluster_pb2
from tests.unit.dispatch.support import ManualClock
from tests.unit.node.listeners import NullListener
from tests.unit.raft.support import MemoryTransport
from tests.unit.state.support.machines import START_MS


@contextmanager
def running(directory: Path, clock: ManualClock, **settings: Any) -> Iterator[Engine]:
    config = NodeConfig(node_id=1, data_dir=directory, listen="127.0.0.1:7100", peers={1: "127.0.0.1:7100"}, **settings)
    environment = EngineEnvironment(
        clock, random.Random(1), MemoryTransport(), InlineBackground(), InlineBackground(), NullListener()
    )
    engine = Engine(config, environment)
    try:
        yield engine
    finally:
        engine.close(commit=True)


def verifications_within(seconds: int, engine: Engine, clock: ManualClock) -> int:
    """Lets `seconds` pass, and returns the number of verifications that began. Each must find the node intact."""
    before, found = engine.machine.applied_index, set()
    for _ in range(4 * seconds):
        clock.now_s += 0.25
        clock.wall += 250
        engine.step()
        if (newest := engine.view().verification) and newest.index > before:
            assert newest.state == cluster_pb2.VERIFICATION_STATE_SAME
            found.add(newest.index)
    return len(found)


@pytest.mark.parametrize("is_at_level_1", [False, True])
@pytest.mark.parametrize(("every_ms", "count"), [(60_000, 3), (0, 0)])
def test_the_interval_is_kept(tmp_path: Path, is_at_level_1: bool, every_ms: int, count: int) -> None:
    clock = ManualClock(wall=START_MS)
    with running(tmp_path, clock, verify_every_ms=every_ms, upgrade_hold=is_at_level_1) as engine:
        assert verifications_within(220, engine, clock) == count


def test_restarts_do_not_shift_the_interval(tmp_path: Path) -> None:
    clock, counts = ManualClock(wall=START_MS), []
    for _ in range(4):
        with running(tmp_path, clock, verify_every_ms=60_000) as engine:
            counts.append(verifications_within(38, engine, clock))
    assert counts == [0, 1, 0, 1]


def test_a_manual_verification_restarts_the_interval(tmp_path: Path) -> None:
    clock = ManualClock(wall=START_MS)
    with running(tmp_path, clock, verify_every_ms=60_000) as engine:
        assert verifications_within(40, engine, clock) == 0
        engine.submit(command_pb2.Command(verify=command_pb2.Verify()), 1, lambda _result: None)
        assert verifications_within(50, engine, clock) == 1
