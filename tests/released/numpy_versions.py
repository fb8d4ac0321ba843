"""Checks that replicas agree to the byte under the lowest and the highest supported NumPy and xxhash.

    python -m tests.released.numpy_versions [--seeds 5]

Each pair of versions replays the golden logs, and logs of the highest level that the simulator generates. Its digests
and content hashes must equal the recorded ones, or for a generated log those of this environment.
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
from tests.released.golden import Log, replayed
from tests.released.releases import RELEASES, ROOT, output_of
from tests.sim.simulation import MEMORY, Settings, Simulation, quiet_logs

# The libraries whose results enter stored rows or the digest.
LIBRARIES = ("numpy", "xxhash")
_PRINT_VERSIONS = "import numpy, xxhash; print(f'NumPy {numpy.__version__} with xxhash {xxhash.VERSION}')"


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


def differences(seeds: int, golden_logs: Iterable[Log]) -> Iterator[str]:
    """Yields a line for each log and pair of versions with other results."""
    logs = [*map(simulated_log, range(1, seeds + 1)), midnight_log(), *golden_logs]
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    wanted = [one for one in dependencies if Requirement(one).name in LIBRARIES]
    for resolution in ("lowest", "highest"):
        with tempfile.TemporaryDirectory() as target:
            options = (f"--python={sys.executable}", f"--target={target}", f"--resolution={resolution}")
            output_of(sys.executable, "-m", "uv", "pip", "install", "--only-binary=:all:", *options, *wanted)
            python = ("env", f"PYTHONPATH={target}", sys.executable)
            versions = output_of(*python, "-c", _PRINT_VERSIONS).strip()
            lines = output_of(*python, "-m", "tests.released.golden", given="".join(map(Log.line, logs))).splitlines()
        print(f"{versions} has replayed {len(lines)} logs", flush=True)
        for log, found in zip(logs, map(Log.of_line, lines), strict=True):
            if other := set(log.digests) - set(found.digests):
                yield f"{versions}, {log.name}: another digest at entry {min(other)[0]}"
            elif found.content != log.content:
                yield f"{versions}, {log.name}: other rows or counters at the end"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5, help="the number of simulations (5)")
    all_logs = (log for release in RELEASES for log in release.golden_logs())
    sys.exit("\n".join(differences(parser.parse_args().seeds, all_logs)) or 0)
