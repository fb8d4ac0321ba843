"""A conversion that is interrupted after any of its entries gives the same data as one that is not."""

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.model.errors import Settled, Unsettled
from raftsched.node.config import NodeConfig
from raftsched.node.conversion import engine as converting
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.node.identity import Identity
from raftsched.node.restore import restore
from raftsched.raft.background import InlineBackground
from raftsched.store.checksums import coverage
from raftsched.store.content import content_hash
from raftsched.store.environment import TABLE_NAMES, Store
from tests.released.releases import RELEASES, Released
from tests.unit.dispatch.support import ManualClock
from tests.unit.node.listeners import NullListener
from tests.unit.raft.support import MemoryTransport

# A time after that of every fixture.
NOW_MS = 2_000_000_000_000


def open_engine(of_type: type[Engine], data_dir: Path, clock: ManualClock) -> Engine:
    config = NodeConfig(node_id=1, data_dir=data_dir, listen="127.0.0.1:7100", peers={1: "127.0.0.1:7100"})
    background = InlineBackground(), InlineBackground()
    return of_type(config, EngineEnvironment(clock, random.Random(1), MemoryTransport(), *background, NullListener()))


def convert(data_dir: Path, *, crashes: random.Random | None) -> int:
    """Returns the number of starts. A crash follows each new entry, and loses the state's last commit or keeps it."""
    starts = newest = 0
    while True:
        starts += 1
        engine = open_engine(converting.ConvertingEngine, data_dir, clock := ManualClock(wall=NOW_MS))
        try:
            # The first entry of a new leader is no step of the conversion.
            wanted = max(newest, engine.replica.last_log_index) + 2
            while not crashes or engine.machine.applied_index < wanted:
                clock.now_s += 0.1
                assert clock.now_s < 2_000, "the conversion does not end"
                engine.poll()
            newest = engine.machine.applied_index
        except Settled:
            engine.close(commit=False)
            return starts
        engine.close(commit=crashes.random() < 0.5)


def rows(data_dir: Path) -> dict[str, list[tuple[bytes, bytes]]]:
    """Verifies every checksum, and returns all rows but those that count entries."""
    with closing(Store(data_dir / "state")) as store, store.read() as view:
        content_hash(view)
        return {name: list(view.cursor(getattr(view.tables, name))) for name in TABLE_NAMES if name != "meta"}


# The data of later releases is converted by one entry.
@pytest.mark.parametrize("release", [one for one in RELEASES if one.level < coverage.FIRST_LEVEL], ids=str)
def test_a_crash_after_any_entry_changes_nothing(
    release: Released, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(converting, "_TICK_LIMIT", 40)
    (backup := tmp_path / "backup").write_bytes(release.unpacked("cluster.backup"))
    (calm := tmp_path / "calm").mkdir()
    restore(backup, calm, Identity("restored", 1))
    crashing = shutil.copytree(calm, tmp_path / "crashing")
    with pytest.raises(Unsettled):
        open_engine(Engine, calm, ManualClock(wall=NOW_MS))
    assert convert(calm, crashes=None) == 1
    assert convert(crashing, crashes=random.Random(release.level)) > 10
    assert rows(crashing) == rows(calm)
    open_engine(Engine, crashing, ManualClock(wall=NOW_MS)).close(commit=False)
