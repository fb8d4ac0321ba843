"""No command and no background loop costs more than twice as much in a store of ten times the size.

Commands come from the protos, and loops from a running engine, so a new one joins by itself. If a new command's example
is rejected or writes nothing, give its fields values in support/grown_store.py.
"""

import shutil
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.node.core import SystemClock
from raftsched.state.machine import Machine
from raftsched.state.results import Rejected
from raftsched.store.environment import Store
from tests.unit.node.engines import open_engine
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.grown_store import OPERATIONS, grow
from tests.unit.state.support.machines import START_MS, wrapped
from tests.unit.state.support.row_counts import counting_rows

SIZE = 30

# The commands and loops that may cost more, each with its reason.
MAY_GROW = {
    "put_grant": "copies the grants in memory, of which there are at most GRANTS_MAX",
    "proposed sweep": "scans all references after one was dropped, in bounded slices, and then pauses",
    "node.alerts.job_watch": "checks each job under a timed alert rule once in each term, in bounded slices",
}
# Loops look for new work after each entry. They may read this many rows for each further entry of the larger store.
# A seek between two rows counts several times, because both rows are verified.
ROWS_PER_ENTRY = 30
# The commands whose examples need not write.
READ_ONLY = {"relay_cancel", "set_level"}


class Grown(NamedTuple):
    directory: Path
    examples: dict[str, Any]


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> list[Grown]:
    return [Grown(path := tmp_path_factory.mktemp("grown"), grow(path, size)) for size in (SIZE, 10 * SIZE)]


def cost_of_command(grown: Grown, name: str) -> tuple[int, int]:
    """Returns the rows and the function calls of a node's first command. Calls show the work on memory."""
    command, rows, results = wrapped(grown.examples[name]), [], []
    command.origin, command.request = 1, 1 << 40
    entry = command_pb2.Entry(now_ms=START_MS + 1, commands=[command.SerializeToString()]).SerializeToString()
    store = Store(grown.directory, map_size=1 << 30)

    def apply() -> None:
        results.extend(machine.apply_entry(machine.applied_index + 1, 1, entry).results)
        store.write_deferred()

    with closing(Machine(store, node_id=1)) as machine, counting_rows(rows.append):
        calls = calls_of(apply)
    assert not isinstance(results[0][1], Rejected), f"{name}: {results}"
    assert machine.dirty_ops or name in READ_ONLY, f"{name} has written nothing"
    return sum(rows), calls


@pytest.mark.suite("long")
def test_no_command_grows_with_the_store(stores: list[Grown], monkeypatch: pytest.MonkeyPatch) -> None:
    # Each command opens the same two files, and the check of their pages would take half of the time.
    monkeypatch.setattr(Store, "_check_structure", lambda _store: None)
    grown = {}
    for name in OPERATIONS:
        small, large = (cost_of_command(one, name) for one in stores)
        if any(after > 2 * before for before, after in zip(small, large, strict=True)):
            grown[name] = small, large
    assert grown.keys() == MAY_GROW.keys() & OPERATIONS.keys(), grown


def running_loop() -> str:
    """Names the innermost module of dispatch/ or node/ on the stack, or the command that is being applied."""
    frame: Any = sys._getframe()
    while not (module := frame.f_globals["__name__"]).startswith(("raftsched.dispatch.", "raftsched.node.")):
        if frame.f_code is Machine._apply_command.__code__:
            return f"proposed {frame.f_locals['name']}"
        if frame.f_code is Machine._apply_merged.__code__:
            return f"proposed {frame.f_locals['merged'].operation}"
        frame = frame.f_back
    return str(module.removeprefix("raftsched."))


def rows_by_loop(grown: Grown, directory: Path) -> tuple[Counter[str], int]:
    """Counts the rows and the entries of a lone node's first minutes as leader."""
    rows: Counter[str] = Counter()
    now_s = 0.0

    class Clock(SystemClock):
        def wall_ms(self) -> int:
            return START_MS + int(now_s * 1_000)

        def monotonic(self) -> float:
            return now_s

    shutil.copytree(grown.directory, directory / "state")
    engine = open_engine(directory, clock_type=Clock)
    first_index = engine.machine.applied_index
    try:
        with counting_rows(lambda count: rows.update({running_loop(): count})):
            while now_s < 150:
                now_s += max(engine.poll(), 0.001)
    finally:
        engine.close(commit=False)
    return rows, engine.machine.applied_index - first_index


@pytest.mark.suite("long")
def test_no_background_loop_grows_with_the_store(stores: list[Grown], tmp_path: Path) -> None:
    (small, few), (large, many) = (rows_by_loop(one, tmp_path / one.directory.name) for one in stores)
    assert small["proposed fire"]
    assert small["dispatch.leader_duties"]
    polled = ROWS_PER_ENTRY * max(0, many - few)
    grown = {name: (small[name], rows) for name, rows in large.items() if rows > 2 * small[name] + polled}
    assert grown.keys() == MAY_GROW.keys() - OPERATIONS.keys(), grown
