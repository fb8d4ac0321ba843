"""An engine without threads or network, driven step by step."""

import random
import time
from collections.abc import Callable
from pathlib import Path

from raftsched.internal.v1 import command_pb2
from raftsched.node.config import NodeConfig
from raftsched.node.core import SystemClock
from raftsched.node.disk_watch import Measure
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.background import InlineBackground
from raftsched.state.results import Result
from tests.unit.node.listeners import NullListener
from tests.unit.raft.support import MemoryTransport


def open_engine(
    directory: Path,
    of_type: type[Engine] = Engine,
    *,
    nodes: int = 1,
    clock_type: type[SystemClock] = SystemClock,
    new_cluster: bool | None = None,
    measure_disk: Measure | None = None,
) -> Engine:
    peers = {number: f"127.0.0.1:{7099 + number}" for number in range(1, nodes + 1)}
    config = NodeConfig(node_id=1, data_dir=directory, listen=peers[1], peers=peers, new_cluster=new_cluster)
    return of_type(
        config,
        EngineEnvironment(
            clock=clock_type(),
            rng=random.Random(),
            transport=MemoryTransport(),
            log_background=InlineBackground(),
            snapshot_background=InlineBackground(),
            listener=NullListener(),
            measure_disk=measure_disk,
        ),
    )


def result_of(engine: Engine, command: command_pb2.Command) -> Result:
    results: list[Result] = []
    engine.submit(command, 1, results.append)
    run_until(engine, lambda: bool(results))
    return results[0]


def run_until(engine: Engine, condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline_s
        engine.poll()
        if not engine.replica.is_leader:
            # An election waits for a timeout on the real clock.
            time.sleep(0.005)
