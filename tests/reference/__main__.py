"""Compares the product with its reference model: `python -m tests.reference --seeds 1..500` or `--minutes 60`.

Exits with 1 if a rule is broken.
"""

import argparse
import itertools
import multiprocessing
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator

from tests.reference import trial

_BATCH = 50


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.reference", description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--seeds", type=_seeds, metavar="A..B", help="from A to B, both included; or one seed")
    which.add_argument("--minutes", type=float, help="run new seeds for this long, starting from the current Unix time")
    parser.add_argument("--jobs", type=int, default=1, help="processes (default 1)")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure, with one line for each")
    parser.add_argument("--shrink", action="store_true", help="omit the steps that a failure does not need")
    given = parser.parse_args()
    end_s = time.monotonic() + 60 * given.minutes if given.seeds is None else float("inf")
    count, steps, broken = 0, 0, defaultdict(list)
    for outcome in _outcomes(itertools.count(int(time.time())) if given.seeds is None else given.seeds, given.jobs):
        count, steps = count + 1, steps + outcome.made.total()
        for rule, fault in outcome.faults.items():
            broken[rule].append(outcome.seed)
            line = f"seed {fault.seed}, rule {rule}: {' '.join(fault.text.split())[:200]}"
            print(trial.shrink(fault) if given.shrink else line if given.keep_going else fault, flush=True)
        if (broken and not given.keep_going) or time.monotonic() >= end_s:
            break
    for rule, seeds in sorted(broken.items()):
        print(f"rule {rule} is broken by {len(seeds)} seeds: {sorted(seeds)[:10]}")
    print(f"{count:,} seeds, {steps:,} steps, {len(broken)} broken rules")
    return 1 if broken else 0


def _seeds(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def _outcomes(seeds: Iterable[int], jobs: int) -> Iterator[trial.Outcome]:
    if jobs <= 1:
        yield from map(trial.run, seeds)
        return
    # A pool reads all of its input at once, and the seeds may be endless.
    with multiprocessing.get_context("forkserver").Pool(jobs) as pool:
        left = iter(seeds)
        while batch := [*itertools.islice(left, _BATCH * jobs)]:
            yield from pool.imap_unordered(trial.run, batch)


if __name__ == "__main__":
    sys.exit(main())
