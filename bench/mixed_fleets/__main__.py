"""Puts raftsched, Celery and asynq into seven situations with unlike jobs or workers, and prints a Markdown table.

    python -m bench.mixed_fleets
    python -m bench.mixed_fleets --situations outage burst --systems raftsched asynq

Situations:
* broken-worker: one worker of five fails each job at once.
* outage: all jobs fail at once for 10 s, during a backlog.
* quiet-outage: all jobs fail for a minute, under a light load and with each system's own default retries.
* urgent: short jobs of high priority meet a backlog of long jobs.
* schedule: a schedule ticks behind a batch in which each job has its own concurrency key.
* burst: long jobs arrive together, while all workers are idle.
* webhooks: a third of a steady flow of jobs always fail, and are retried each second.

Each figure goes to standard error as soon as it is known. The exit code is 1 if a run gave no figure.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.compare.packages import CannotInstall
from bench.mixed_fleets.situations import SITUATIONS, Cells
from bench.mixed_fleets.systems import SYSTEMS
from bench.support.machine import describe_run
from tests.cluster.processes import free_ports


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--situations", nargs="+", choices=SITUATIONS, default=[*SITUATIONS], help="(all)")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=[*SYSTEMS], help="(all)")
    parser.add_argument("--scale", type=float, default=1.0, help="shrinks the situations, for a trial run (1)")
    parser.add_argument("--data", type=Path, help="put each run's data and logs below this directory")
    parser.add_argument("--out", type=Path, help="also write the table to this file, as JSON")
    arguments = parser.parse_args(words)
    if not 0 < arguments.scale <= 1:
        parser.error("--scale must be above 0, and at most 1")
    return arguments


def measure(situation: str, system: str, scale: float, data: Path | None) -> Cells:
    with tempfile.TemporaryDirectory(prefix="raftsched-mixed-", dir=data) as directory, ExitStack() as stack:
        return SITUATIONS[situation](SYSTEMS[system](Path(directory), stack), scale)


def report(arguments: argparse.Namespace, situation: str, system: str) -> Cells:
    """Measures, and prints the figures or the error. Returns no cells after an error."""
    began_s = time.monotonic()
    try:
        cells = measure(situation, system, arguments.scale, arguments.data)
    except (CannotInstall, AssertionError) as error:
        print(f"{situation}, {system}: {error}", file=sys.stderr)
        return {}
    took_s = time.monotonic() - began_s
    print(f"{situation}, {system} ({took_s:.0f} s): {'; '.join(cells.values())}", file=sys.stderr)
    return cells


def table(rows: Mapping[str, Mapping[str, str]], systems: Sequence[str]) -> str:
    lines = [["Situation", *(SYSTEMS[one].title for one in systems)], ["---", *["---:"] * len(systems)]]
    lines += [
        [title, *(cells.get(SYSTEMS[one].title, "no figure") for one in systems)] for title, cells in rows.items()
    ]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def main(words: Sequence[str]) -> int:
    arguments, status = parse(words), 0
    rows: dict[str, dict[str, str]] = {}
    # The first call creates the sequence of ports. Threads that each create their own can draw the same port.
    free_ports(1)
    for situation in arguments.situations:
        # The light load only waits for backoffs, which take minutes, so the systems run side by side.
        with ThreadPoolExecutor(len(arguments.systems) if situation == "quiet-outage" else 1) as pool:
            figures = pool.map(partial(report, arguments, situation), arguments.systems)
        for system, cells in zip(arguments.systems, figures, strict=True):
            status |= not cells
            for title, cell in cells.items():
                rows.setdefault(title, {})[SYSTEMS[system].title] = cell
    print(table(rows, arguments.systems))
    if arguments.out:
        result = {"benchmark": "mixed_fleets", **describe_run(arguments.data), "rows": rows}
        arguments.out.write_text(json.dumps(result, indent=2) + "\n")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
