"""Measures flows on one node with one worker, in turns with an earlier release, and with DBOS on PostgreSQL.

    python -m bench.flows --release 2.0.0
    python -m bench.flows --without-dbos --scale 0.1

Loads, and their fields in each run:
* steps: one flow with 1,000 steps in sequence. steps_s is its time.
* at_once: 200 flows of ten steps. flows_per_s is their rate, server_cpu_s the CPU time of the node or of PostgreSQL,
  and all_cpu_s that of all processes.
* wakes: a flow that has taken 3,000 steps sleeps 20 times. wake_ms is the time of a step with its sleep, and entry_us
  what each earlier entry of the journal adds to that.
* loop: 300 rounds of `continue_as_new`, except on DBOS. first_rounds_ms and last_rounds_ms are the mean time of
  a round in the first and the last tenth. The fields with cpu_ms are the CPU time of node and worker for such a round.
* children: one flow that starts 1,000 children, and waits for each. children_s is its time.

`ratios` divides this checkout's medians by those of --release. The exit code is 1 if a flow fails or returns a wrong
result.
"""

import argparse
import json
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from bench import page
from bench.compare.packages import CannotInstall
from bench.flows.loads import LOADS, Figures, warm_up
from bench.flows.systems import DBOS_PACKAGES, DISK, Application, install_dbos, running_dbos, running_raftsched
from bench.support.machine import OUT, commit, describe_run
from tests.released.releases import RELEASES, Released

# The figures that `ratios` has.
COMPARED = ("steps_s", "server_cpu_s", "entry_us", "children_s")
_SHORTEST_COMMIT = 7

Start = Callable[[], AbstractContextManager[Application]]


def release_of(name: str) -> Released | Path:
    for release in RELEASES:
        if name == str(release) or (len(name) >= _SHORTEST_COMMIT and release.commit.startswith(name)):
            return release
    if Path(name, ".venv", "bin", "python").exists():
        return Path(name).resolve()
    raise argparse.ArgumentTypeError(
        f"{name} is neither the version or commit of a release, such as {RELEASES[-1]}, nor a checkout with a .venv"
    )


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--release", type=release_of, help="a release's version or commit, or a checkout with a .venv")
    parser.add_argument("--without-dbos", action="store_true", help="measure only raftsched")
    parser.add_argument("--rounds", type=int, default=2, help="the turns of each system (2)")
    parser.add_argument("--children-rounds", type=int, default=1, help="how many of those include the children (1)")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the size of each load (1)")
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--out", type=Path, default=OUT / "flows.json", help="(build/bench/flows.json)")
    where.add_argument("--publish", action="store_true", help="write to bench/results, and rewrite the manual's table")
    arguments = parser.parse_args(words)
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if not 1 <= arguments.children_rounds <= arguments.rounds:
        parser.error("--children-rounds must be from 1 to --rounds")
    if not 0 < arguments.scale <= 1:
        parser.error("--scale must be above 0 and at most 1, because a flow may spawn only 1,000 times")
    if arguments.publish and (arguments.scale != 1 or arguments.without_dbos):
        parser.error("--publish needs the full comparison: omit --scale and --without-dbos")
    return arguments


def installed(release: Released | Path | None, *, with_dbos: bool) -> dict[str, Start]:
    """Installs the systems, so that no installation runs between two measurements. Raises CannotInstall."""
    systems: dict[str, Start] = {"raftsched": partial(running_raftsched, sys.executable)}
    if release is not None:
        python = release.python if isinstance(release, Released) else str(release / ".venv" / "bin" / "python")
        systems["release"] = partial(running_raftsched, python)
    if with_dbos:
        systems["dbos"] = partial(running_dbos, install_dbos())
    return systems


def turn(start: Start, sizes: Mapping[str, int]) -> tuple[str, Figures]:
    """Runs the loads on a new server. Returns the system's version and the figures."""
    figures: Figures = {}
    with start() as application:
        warm_up(application)
        for name, size in sizes.items():
            if LOADS[name].flow in application.flows:
                figures |= LOADS[name].measure(application, size)
    return application.version, {name: round(value, 4) for name, value in figures.items()}


def measure(starts: Mapping[str, Start], sizes: Mapping[str, int], rounds: int, children_rounds: int) -> dict[str, Any]:
    """Returns each system's version, its runs, and the median of each figure."""
    systems: dict[str, Any] = {name: {"runs": []} for name in starts}
    for number in range(rounds):
        loads = {name: size for name, size in sizes.items() if name != "children" or number < children_rounds}
        for name in reversed(systems) if number % 2 else systems:
            systems[name]["version"], figures = turn(starts[name], loads)
            systems[name]["runs"].append(figures)
            print(f"round {number + 1}, {name}: {json.dumps(figures)}", flush=True)
    for system in systems.values():
        runs = system["runs"]
        system["medians"] = {name: round(median(run[name] for run in runs if name in run), 4) for name in runs[0]}
    return systems


def ratios_of(own: Figures, earlier: Figures) -> Figures:
    """Omits a figure that is too small to measure, as CPU time and the cost of an entry can be at a small scale."""
    return {name: round(own[name] / earlier[name], 3) for name in COMPARED if earlier[name] > 0}


def main(words: Sequence[str]) -> int:
    arguments = parse(words)
    release = arguments.release
    sizes = {name: max(2, round(load.size * arguments.scale)) for name, load in LOADS.items()}
    try:
        starts = installed(release, with_dbos=not arguments.without_dbos)
        header = {"benchmark": "flows", **describe_run(DISK), "sizes": sizes}
        systems = measure(starts, sizes, arguments.rounds, arguments.children_rounds)
    except (CannotInstall, AssertionError) as error:
        print(error, file=sys.stderr)
        return 1
    own, ratios = systems["raftsched"]["medians"], {}
    if "dbos" in systems:
        systems["dbos"]["packages"] = DBOS_PACKAGES
    if release is not None:
        systems["release"]["commit"] = release.commit[:12] if isinstance(release, Released) else commit(release)
        ratios = ratios_of(own, systems["release"]["medians"])
    for name, ratio in ratios.items():
        print(f"{name}: {ratio} of {systems['release']['version']}")
    for unit in ("ms", "cpu_ms"):
        print(f"last_rounds_{unit}: {own[f'last_rounds_{unit}'] / own[f'first_rounds_{unit}']:.2f} of the first rounds")
    out = page.RESULTS / "flows.json" if arguments.publish else arguments.out
    out.parent.mkdir(parents=True, exist_ok=True)
    out.write_text(json.dumps(header | {"systems": systems, "ratios": ratios}, indent=2) + "\n")
    if arguments.publish:
        page.rewrite_pages()
    return 0


if __name__ == "__main__":
    # Like Ctrl-C, these signals must unwind the stack, which stops the servers and removes their data.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
