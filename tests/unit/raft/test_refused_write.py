"""The disk fails one write or sync, and then works again. Whichever call fails, the log keeps all flushed entries."""

import ctypes
import itertools
import os
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import lmdb
import pytest

from raftsched.raft.log import RaftLog
from raftsched.store.files.structure import check_structure
from tests.programs import require_program

ENTRIES = 8


def command(index: int) -> bytes:
    """Returns commands of varying size, so that only some commits grow the file."""
    return bytes([index]) * (20_000 if index % 3 == 0 else 10)


def append(log: RaftLog) -> None:
    log.set_term(1, 1)
    log.append(log.last_index + 1, 1, command(log.last_index + 1))
    log.flush()


def write_logs(directory: Path) -> None:
    """Runs with refusing_disk.c preloaded.

    Prints each log's name, and how many entries it flushed before the failure.
    """
    countdown = ctypes.c_int.in_dll(ctypes.CDLL(None), "calls_until_refusal")
    for call in itertools.count(1):
        countdown.value, confirmed = call, 0
        with suppress(lmdb.Error, OSError), closing(RaftLog(directory / str(call))) as log:
            while confirmed < ENTRIES:
                append(log)
                confirmed += 1
            return
        sys.stdout.write(f"{call} {confirmed}\n")


@pytest.mark.suite("long")
@pytest.mark.skipif(sys.platform != "linux", reason="this system is not Linux, which LD_PRELOAD shims need")
def test_a_log_is_whole_after_any_one_refused_write(tmp_path: Path) -> None:
    library = tmp_path / "refusing_disk.so"
    subprocess.run(
        [require_program("cc"), "-shared", "-fPIC", "-o", library, Path(__file__).with_name("refusing_disk.c")],
        check=True,
    )
    environment = os.environ | {"LD_PRELOAD": str(library)}
    written = subprocess.check_output([sys.executable, "-m", __name__, tmp_path], env=environment, text=True)
    completed = 0
    for name, confirmed in map(str.split, written.splitlines()):
        with closing(RaftLog(tmp_path / name)) as log:
            assert log.last_index - int(confirmed) in (0, 1)
            completed += log.last_index - int(confirmed)
            for _ in range(3):
                append(log)
        check_structure(tmp_path / name / "data.mdb")
        with closing(RaftLog(tmp_path / name)) as log:
            assert all(log.entry(index).command == command(index) for index in range(1, log.last_index + 1))
    # Each commit has one root page.
    assert completed == ENTRIES


if __name__ == "__main__":
    write_logs(Path(sys.argv[1]))
