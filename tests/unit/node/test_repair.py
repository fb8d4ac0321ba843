"""`raftsched repair` detects corrupt files of a stopped node, and moves only the right ones aside."""

import resource
from pathlib import Path
from types import ModuleType

import pytest

from raftsched.model import levels
from raftsched.model.errors import OtherFormat, StoreCorrupt
from raftsched.node import corruption_note
from raftsched.node.repair import Findings, examine, set_aside
from raftsched.raft import log_records
from raftsched.raft.log import RaftLog
from raftsched.state.machine import Machine
from raftsched.store.environment import Store
from tests.unit.levels import raise_level
from tests.unit.node.engines import open_engine

ENTRIES = 20


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The data directory of a stopped node, with an intact log and state."""
    log = RaftLog(tmp_path / "log")
    log.set_term(3, 1)
    for index in range(1, ENTRIES + 1):
        log.append(index, 3, b"entry %d" % index * 30)
    log.flush()
    log.close()
    raise_level(store := Store(tmp_path / "state"))
    machine = Machine(store, node_id=1)
    for index in range(1, ENTRIES + 1):
        machine.apply_entry(index, 3, b"")
    machine.commit()
    machine.close()
    (tmp_path / "snapshots").mkdir()
    (tmp_path / "node.json").write_text("{}")
    return tmp_path


def corrupt(file: Path, text: bytes) -> None:
    file.write_bytes(file.read_bytes().replace(text, text[:-1] + b"!"))


def test_intact_files_have_no_findings(data_dir: Path) -> None:
    assert examine(data_dir) == Findings("", "")


def test_examining_leaves_no_lock_file_behind(data_dir: Path) -> None:
    for lock in data_dir.rglob("lock.mdb"):
        lock.unlink()
    before = sorted(data_dir.rglob("*"))
    examine(data_dir)
    assert sorted(data_dir.rglob("*")) == before


def test_an_intact_log_stays_and_the_state_is_moved(data_dir: Path) -> None:
    repaired = set_aside(data_dir, everything=False)
    assert repaired.directory is not None
    assert repaired.moved == ("snapshots", "state")
    assert repaired.size == sum(path.stat().st_blocks * 512 for path in repaired.directory.rglob("*.mdb"))
    assert {path.name for path in data_dir.iterdir()} == {"log", "node.json", repaired.directory.name}
    assert (repaired.directory / "state" / "data.mdb").exists()
    log = RaftLog(data_dir / "log")
    assert (log.last_index, log.term, log.vote) == (ENTRIES, 3, 1)
    log.close()


def test_a_corrupt_log_is_moved_too(data_dir: Path) -> None:
    corrupt(data_dir / "log" / "data.mdb", b"entry 7" * 30)
    assert "log entry 7 is corrupt" in examine(data_dir).log_problem
    repaired = set_aside(data_dir, everything=False)
    assert repaired.moved == ("snapshots", "state", "log")
    assert "log entry 7 is corrupt" in repaired.findings.log_problem
    assert not (data_dir / "log").exists()


def test_an_intact_log_is_moved_if_everything_is_requested(data_dir: Path) -> None:
    assert set_aside(data_dir, everything=True).moved == ("snapshots", "state", "log")


def test_two_repairs_in_one_second_keep_both_directories(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.gmtime", lambda: (2030, 1, 1, 0, 0, 0, 1, 1, 0))
    directories = {set_aside(data_dir, everything=everything).directory for everything in (False, True)}
    assert directories == set(data_dir.glob("damaged-20300101T000000Z*"))
    assert len(directories) == 2


def test_corruption_in_the_structure_of_the_state_is_found(data_dir: Path) -> None:
    state = data_dir / "state" / "data.mdb"
    data = bytearray(state.read_bytes())
    for page in range(2 * 4_096, len(data), 4_096):
        data[page : page + 64] = b"\xff" * 64
    state.write_bytes(data)
    assert str(state) in examine(data_dir).state_problem


def test_a_repair_that_fails_leaves_the_note_that_keeps_the_state_from_serving(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    corruption_note.write(data_dir, "it differs")

    def fail(_directory: Path, **_options: int) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(Path, "mkdir", fail)
        with pytest.raises(OSError, match="No space"):
            set_aside(data_dir, everything=False)
    with pytest.raises(StoreCorrupt, match="it differs"):
        corruption_note.raise_if_present(data_dir)
    set_aside(data_dir, everything=False)
    corruption_note.raise_if_present(data_dir)


def test_an_empty_directory_is_left_alone(tmp_path: Path) -> None:
    repaired = set_aside(tmp_path, everything=True)
    assert (repaired.directory, repaired.moved, repaired.size) == (None, (), 0)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("module", "constant", "name", "message"),
    [
        (levels, "HIGHEST", "state", f"is at level {levels.HIGHEST}"),
        (log_records, "FORMAT", "log", "has format 2, this version reads 0"),
    ],
)
def test_files_of_another_version_are_not_corrupt_and_stay(
    module: ModuleType, constant: str, name: str, message: str, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, constant, 0)
    with pytest.raises(OtherFormat, match=f"{name}.* {message}"):
        set_aside(data_dir, everything=True)
    assert (data_dir / name).exists()
    (data_dir / name / "data.mdb").write_bytes(b"corrupt" * 10_000)
    assert name in set_aside(data_dir, everything=False).moved


@pytest.mark.parametrize("name", ["state", "log"])
def test_files_that_cannot_be_opened_are_not_corrupt_and_stay(name: str, data_dir: Path) -> None:
    (data_dir / name / "lock.mdb").unlink()
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    # LMDB needs a lock file, and this limit keeps it from writing one, like a full disk.
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, unlimited[1]))
    try:
        with pytest.raises(OSError, match="cannot be used"):
            set_aside(data_dir, everything=False)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
    assert (data_dir / name).exists()


def test_a_repaired_node_that_needs_a_snapshot_lacks_the_clusters_state(data_dir: Path) -> None:
    log = RaftLog(data_dir / "log")
    log.reset(ENTRIES, 3)
    log.set_joined()
    log.flush()
    log.close()
    set_aside(data_dir, everything=False)
    engine = open_engine(data_dir, nodes=3)
    assert (engine.replica.has_joined, engine.view().has_cluster_state) == (True, False)
    engine.close(commit=False)
