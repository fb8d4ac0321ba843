"""Registers a daily schedule for each of many users, all due at one instant, in raftsched and three other schedulers.

    python -m bench.schedules
    python -m bench.schedules --system temporal --count 2000

Each system has --limit seconds from its first schedule on, of which registering may take half. It then goes on with
the schedules that it has. Its installation, its start and a sample of its rate come before that time.

Fields:
* registered, register_s: how many schedules were registered, and in what time.
* settled_s: the time from then until the idle window.
* idle_cores: the CPU time of all the system's processes, in 20 s shortly before the due time.
* burst_limit_s: the time from the due time to the limit.
* started: the schedules whose handler had started by then.
* late_s: the time from the due time to the handler's start, over all registered schedules. A percentile is null if
  too few have started.

A system's figures replace its earlier ones in --out as soon as they are known, so the systems can run one by one.
The exit code is 1 if a system gave no figures.
"""

import argparse
import json
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.compare.packages import CannotInstall
from bench.schedules.measure import measure
from bench.schedules.systems import SYSTEMS
from bench.support.machine import OUT, describe_run

# With less, the wait for a whole minute could leave no time for the burst.
_LEAST_LIMIT_S = 240


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="may be repeated (all)")
    parser.add_argument("--count", type=int, default=100_000, help="the number of schedules (100000)")
    parser.add_argument("--limit", type=int, default=600, help="the seconds that each system gets in all (600)")
    parser.add_argument("--out", type=Path, default=OUT / "schedules.json", help="(build/bench/schedules.json)")
    arguments = parser.parse_args(words)
    if arguments.count < 1:
        parser.error("--count must be at least 1")
    if arguments.limit < _LEAST_LIMIT_S:
        parser.error(f"--limit must be at least {_LEAST_LIMIT_S}")
    return arguments


def save(path: Path, load: Mapping[str, int], title: str, run: Mapping[str, Any]) -> None:
    """Writes a system's run to the file. The runs of other systems stay if they had the same load."""
    earlier = json.loads(path.read_text()) if path.exists() else {}
    runs = (earlier["systems"] if earlier.get("load") == load else {}) | {title: run}
    ordered = {kind.title: runs[kind.title] for kind in SYSTEMS.values() if kind.title in runs}
    path.write_text(json.dumps({"benchmark": "schedules", "load": load, "systems": ordered}, indent=2) + "\n")


def main(words: Sequence[str]) -> int:
    arguments, status = parse(words), 0
    arguments.out.parent.mkdir(parents=True, exist_ok=True)
    load = {"schedules": arguments.count, "limit_s": arguments.limit}
    for name in arguments.system or SYSTEMS:
        kind, header = SYSTEMS[name], describe_run()
        try:
            figures = measure(kind, arguments.count, arguments.limit)
        except (CannotInstall, AssertionError) as error:
            print(f"{name}: {error}", file=sys.stderr)
            status = 1
            continue
        print(f"{name}: {json.dumps(figures)}", flush=True)
        save(arguments.out, load, kind.title, {**header, "packages": kind.packages, **figures})
    return status


if __name__ == "__main__":
    # Like Ctrl-C, these signals must unwind the stack, which stops the servers and removes their data.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
