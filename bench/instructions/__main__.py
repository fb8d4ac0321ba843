"""Counts the CPU instructions of a node's work with Valgrind, and compares two commits.

    python -m bench.instructions                    the working tree against HEAD
    python -m bench.instructions BEFORE [AFTER]     the working tree, or AFTER, against BEFORE
    python -m bench.instructions --load midnight --size 100000

Both sides run the working tree's loads on their own src/. The exit code is 1 if a load's total has grown by more than
2 %, and 2 if a load could not be counted. Counts are cached in build/bench/instructions.

Loads:
* midnight: the state machine fires and drains the mixed workload of bench.midnight.
* services: the state machine drains a backlog of 50 services, each with its own queues, handlers and workers.
* removal-by-age: the state machine removes the expired executions of recurring jobs, and compacts their blocks.
* removal-of-one-offs: the same for one-offs, with their jobs.
* removal-by-budget, removal-by-count: the same for recurring jobs, for the size budget and for `max_executions`.
* sends: a node takes single sends from 200 senders at a time.
* lone-job: a node runs one job at a time, from its request to the confirmation of its acknowledgement.

Rows:
* create, fire, lease, acknowledge, fail and so on: that command's function in the state machine.
* entry: the rest of applying an entry, such as decoding, staged rows, the change feed and the digest.
* commit: the commits of the store.
* API: all that runs on the event loop: the interceptor, the services and the worker's stream.
* Raft, log: the replica with its consensus library, and the writes to its log.
* dispatch: the rest of the core thread: rounds, the lease planner, background loops, and passing on results.

bench/README.md says what is not counted.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.instructions import report
from bench.instructions.counting import CannotCount, Side, find_commit, require_programs

# Each load's default size, and what the size counts.
LOADS = {
    "midnight": (24_000, "execution"),
    "services": (12_000, "execution"),
    "removal-by-age": (8_000, "execution"),
    "removal-of-one-offs": (4_000, "execution"),
    "removal-by-budget": (4_000, "execution"),
    "removal-by-count": (4_000, "execution"),
    "sends": (1_000, "send"),
    "lone-job": (40, "job"),
}


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.instructions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    sizes = ", ".join(f"{name}: {size:,}" for name, (size, _) in LOADS.items())
    parser.add_argument("before", nargs="?", default="HEAD", metavar="BEFORE", help="a commit (HEAD)")
    parser.add_argument("after", nargs="?", metavar="AFTER", help="a commit (the working tree)")
    parser.add_argument("--load", choices=LOADS, action="append", help="a load to count; may be repeated (all)")
    parser.add_argument("--size", type=int, help=f"the number of jobs, for a single --load ({sizes})")
    parser.add_argument("--fresh", action="store_true", help="count again what is in the cache")
    options = parser.parse_args(arguments)
    if options.size is not None and (options.size < 1 or len(options.load or LOADS) > 1):
        parser.error("--size must be at least 1, and needs exactly one --load")
    return options


def compare(options: argparse.Namespace, scratch: Path) -> bool:
    """Prints a table for each load. Returns whether any load has grown."""
    require_programs()
    commits = find_commit(options.before), None if options.after is None else find_commit(options.after)
    sides = [Side(commit, scratch / str(number)) for number, commit in enumerate(commits)]
    sizes = {load: options.size or LOADS[load][0] for load in options.load or LOADS}
    with ThreadPoolExecutor() as pool:
        before, after = pool.map(lambda side: side.count(sizes, is_fresh=options.fresh), sides)
    for load, size in sizes.items():
        title = f"{load}, size {size:,}: instructions per {LOADS[load][1]}"
        print(report.table(title, (sides[0].name, sides[1].name), before[load], after[load], size), end="\n\n")
    return any(report.has_grown(before[load], after[load]) for load in sizes)


def main(arguments: Sequence[str] | None = None) -> int:
    options = parse(arguments)
    try:
        with tempfile.TemporaryDirectory(prefix="raftsched-instructions-") as scratch:
            return int(compare(options, Path(scratch)))
    except CannotCount as error:
        print(f"error: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
