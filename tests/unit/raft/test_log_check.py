"""Any flipped bit in a Raft log's file is either detected or harmless, also while the log is open and changing."""

import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from raftsched.model.errors import StoreCorrupt
from raftsched.raft.log import RaftLog
from raftsched.raft.log_check import SLICE_ENTRIES

PAGE = 4_096
# The offset of the transaction id in a root page.
TRANSACTION = 144
FLIPS = 300


def written(directory: Path, count: int = 60, *, flush_every: int = 1) -> RaftLog:
    """Returns a log with a compacted start, some entries that span several pages, and many flushes."""
    log = RaftLog(directory)
    log.set_term(1, 1)
    for index in range(1, count + 1):
        log.append(index, 1, b"%d" % index * (3_000 if index % 20 == 0 else 40))
        if index % flush_every == 0:
            log.flush()
        log.set_commit_index(index)
    log.compact_to(count // 2)
    log.set_term(2, 3)
    log.flush()
    return log


def content(log: RaftLog) -> object:
    """Returns everything in the log that the node may have promised to its peers."""
    entries = [log.entry(index) for index in range(log.first_index, log.last_index + 1)]
    return log.term, log.vote, log.base_index, log.base_term, log.joined, entries


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("whole")
    written(directory).close()
    return directory


def flipped(whole: Path, directory: Path, position: int, bit: int) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    data = bytearray((whole / "data.mdb").read_bytes())
    data[position] ^= 1 << bit
    (directory / "data.mdb").write_bytes(data)
    return directory


def content_unless_corrupt(directory: Path) -> object:
    """Returns the log's content, or None if it is detected as corrupt."""
    try:
        log = RaftLog(directory)
    except StoreCorrupt:
        return None
    try:
        log.check()
        return content(log)
    except StoreCorrupt:
        return None
    finally:
        log.close()


def test_a_flipped_bit_is_found_or_changes_nothing(whole: Path, tmp_path: Path) -> None:
    expected = content_unless_corrupt(whole)
    assert expected is not None
    size = (whole / "data.mdb").stat().st_size
    chance = random.Random(5)
    found = 0
    for attempt in range(FLIPS):
        position = (
            chance.randrange(size) if attempt % 2 else chance.randrange(size) // PAGE * PAGE + chance.randrange(150)
        )
        outcome = content_unless_corrupt(flipped(whole, tmp_path / "log", position, chance.randrange(8)))
        assert outcome in (None, expected), f"silent change at {position}"
        found += outcome is None
    assert found > FLIPS // 10


@pytest.mark.parametrize("slot", [0, 1])
@pytest.mark.parametrize("bit", range(16))
def test_a_log_does_not_open_at_an_older_commit(whole: Path, tmp_path: Path, slot: int, bit: int) -> None:
    expected = content_unless_corrupt(whole)
    position = slot * PAGE + TRANSACTION + bit // 8
    assert content_unless_corrupt(flipped(whole, tmp_path / "log", position, bit % 8)) in (None, expected)


def test_a_check_counts_its_entries_and_pauses_between_slices(tmp_path: Path) -> None:
    log = written(tmp_path, 4 * SLICE_ENTRIES, flush_every=100)
    pauses: list[int] = []
    assert log.check(lambda: pauses.append(1)) == 2 * SLICE_ENTRIES
    assert len(pauses) == 1
    log.close()


def test_a_log_may_change_while_it_is_checked(tmp_path: Path) -> None:
    count = 8 * SLICE_ENTRIES
    log = written(tmp_path, count, flush_every=100)
    changes: list[Callable[[], None]] = [
        lambda: log.compact_to(count - 2 * SLICE_ENTRIES),
        lambda: log.append(count + 1, 2, b"new"),
    ]

    def change() -> None:
        if changes:
            changes.pop(0)()
            log.set_term(log.term + 1, 0)
            log.flush()

    # The count is one slice, the entries that the compaction has left, and the entry that was appended meanwhile.
    assert log.check(change) == SLICE_ENTRIES + 2 * SLICE_ENTRIES + 1
    assert not changes
    log.close()


def test_an_empty_log_passes_the_check(tmp_path: Path) -> None:
    log = RaftLog(tmp_path)
    assert log.check() == 0
    log.close()


def test_corruption_under_an_open_log_is_named(tmp_path: Path) -> None:
    log = written(tmp_path)
    file = tmp_path / "data.mdb"
    # LMDB maps the file into memory, so the open log sees this write at once.
    with file.open("r+b") as opened:
        data = opened.read().replace(b"45" * 40, b"45" * 39 + b"44")
        opened.seek(0)
        opened.write(data)
    with pytest.raises(StoreCorrupt, match=f"{tmp_path}: log entry 45 is corrupt"):
        log.check()
    log.close()
