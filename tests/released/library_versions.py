"""Checks that replicas agree to the byte under the lowest and the newest supported Python, NumPy, protobuf and xxhash.

    python -m tests.released.library_versions [--seeds 5] [--every 1]

The archive gets no fixes, so this also shows that it still runs; seal.py says what to do if it does not. Each side
installs this checkout's wheel, and replays the golden logs, and logs of the highest level that the simulator generates.
Its digests and content hashes must equal the recorded ones, or for a generated log those of this environment. A Python
other than the running one comes from conda-forge, through micromamba.
"""

import argparse
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from unittest import mock

from packaging.requirements import Requirement

from bench.apply_hot_path import Bench
from bench.midnight.load import DEFAULT_TRAITS, EXTRA_TRAITS, Load
from bench.midnight.state import drain
from bench.midnight.stores import register
from raftsched.dispatch import tick_loop
from raftsched.model import levels
from raftsched.state.machine import Machine
from tests.programs import require_program
from tests.released.golden import Log, replayed
from tests.released.releases import RELEASES, ROOT, covering_logs, lowest, output_of
from tests.sim.simulation import MEMORY, Settings, Simulation, quiet_logs

# The libraries that the state machine imports. Only these are installed.
LIBRARIES = ("lmdb", "numpy", "protobuf", "xxhash")
_PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
_PYTHONS = [one.rpartition(" ")[2] for one in _PROJECT["classifiers"] if " Python :: 3." in one]
_UV = sys.executable, "-m", "uv"


def simulated_log(seed: int) -> Log:
    """Returns the entries of a simulated cluster under faults. No size is scaled down, as none is in the replay."""
    log, states = Log(f"simulation {seed}", []), []

    def record(machine: Machine, entry: bytes) -> None:
        log.entries.append(entry)
        log.terms.append(machine.applied_term)
        states.append((machine.level, machine.digest.hex()))

    settings = Settings(fault_s=120, replace_margin_ms=tick_loop.REPLACE_MARGIN_MS)
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory, quiet_logs():
        simulation = Simulation(seed, Path(directory), settings)
        simulation.witness.on_new_entry = record
        try:
            simulation.run()
        finally:
            simulation.close()
    found = replayed(log)
    assert states[-1] == (levels.HIGHEST, found.digests[-1][1]), "the replay differs from the simulation"
    return found


def midnight_log() -> Log:
    """Returns the entries of a mixed backlog. NumPy has other algorithms for its batches than for short arrays."""
    load = Load(6_000, 9_000, frozenset(DEFAULT_TRAITS + EXTRA_TRAITS))
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch.object(Machine, "apply_entry", autospec=True, side_effect=Machine.apply_entry) as applying,
    ):
        bench = Bench(Path(directory), load.due)
        register(bench, load)
        drain(bench, load, 700)
        bench.machine.close()
    return replayed(Log("midnight", [call.args[-1] for call in applying.call_args_list]))


def sample_of_golden_logs(every: int) -> list[Log]:
    """Returns a part of the logs that CI replays, from each release."""
    return [log for release in RELEASES for log in covering_logs(release)[::every]]


def _interpreter(version: str, scratch: Path) -> Path:
    if version == "{}.{}".format(*sys.version_info):
        return Path(sys.executable)
    options = "--yes", "--quiet", f"--prefix={scratch / version}", "--override-channels", "--channel=conda-forge"
    output_of(require_program("micromamba"), "create", *options, f"python={version}")
    return scratch / version / "bin" / "python"


def _installations(scratch: Path) -> Iterator[Path]:
    """Yields the interpreters of two environments with this checkout's wheel: the lowest versions, and the newest."""
    output_of(*_UV, "build", "--python", sys.executable, "--wheel", "--out-dir", scratch, ROOT)
    (wheel,) = scratch.glob("*.whl")
    newest = [one for one in _PROJECT["dependencies"] if Requirement(one).name in LIBRARIES]
    for version, libraries in ((_PYTHONS[0], map(lowest, newest)), (_PYTHONS[-1], newest)):
        output_of(_interpreter(version, scratch), "-m", "venv", "--without-pip", venv := scratch / f"venv-{version}")
        output_of(*_UV, "pip", "install", "--python", venv, "--refresh", "--no-deps", wheel, *libraries)
        yield venv / "bin" / "python"


def differences(seeds: int, golden_logs: Iterable[Log]) -> Iterator[str]:
    """Yields a line for each log and side with other results."""
    logs = [*map(simulated_log, range(1, seeds + 1)), midnight_log(), *golden_logs]
    with tempfile.TemporaryDirectory() as scratch:
        for python in _installations(Path(scratch)):
            installed = output_of(*_UV, "pip", "freeze", "--python", python).splitlines()
            versions = ", ".join([output_of(python, "--version").strip(), *(one for one in installed if "==" in one)])
            # With -E, no PYTHONPATH can replace the wheel.
            replay = output_of(python, "-E", "-m", "tests.released.golden", given="".join(map(Log.line, logs)))
            yield from _compare(versions, logs, replay.splitlines())


def _compare(versions: str, logs: list[Log], lines: list[str]) -> Iterator[str]:
    print(f"{versions} has replayed {len(lines)} logs", flush=True)
    for log, found in zip(logs, map(Log.of_line, lines), strict=True):
        if other := set(log.digests) - set(found.digests):
            yield f"{versions}, {log.name}: another digest at entry {min(other)[0]}"
        elif found.content != log.content:
            yield f"{versions}, {log.name}: other rows or counters at the end"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5, help="the number of simulations (5)")
    parser.add_argument("--every", type=int, default=1, help="replay only every nth of CI's golden logs (1)")
    given = parser.parse_args()
    sys.exit("\n".join(differences(given.seeds, sample_of_golden_logs(given.every))) or 0)
