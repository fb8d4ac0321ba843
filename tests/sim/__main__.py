"""Runs simulations: `python -m tests.sim --seed 7`, `--seeds 1..100 --jobs 2` or `--forever`.

Exits with 1 if a check fails.
"""

import argparse
import itertools
import sys
import time
from collections.abc import Iterable

from tests.sim.runner import SeedResult, run_seeds


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim", description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--seed", type=int, help="one seed; prints its event hash, or its trace if it fails")
    which.add_argument("--seeds", metavar="A..B", help="from A to B, both included")
    which.add_argument("--forever", action="store_true", help="consecutive seeds, starting from the current Unix time")
    parser.add_argument("--minutes", type=float, default=5.0, help="simulated minutes with faults (default 5)")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--corrected", action="store_true", help="set all clocks ahead for a while, then correct them")
    parser.add_argument("--mixed", action="store_true", help="upgrade each cluster from the previous release")
    kind.add_argument("--outages", action="store_true", help="stop all nodes for minutes to years, again and again")
    kind.add_argument("--trees", action="store_true", help="run jobs that spawn children and wait")
    kind.add_argument("--keys", action="store_true", help="send jobs with job keys, some of which spawn children")
    kind.add_argument("--schedules", action="store_true", help="save, pause and remove named schedules")
    kind.add_argument("--fleets", action="store_true", help="check unlike and failing jobs on unlike workers")
    parser.add_argument("--consensus", action="store_true", help="many faults and few jobs, to test Raft quickly")
    parser.add_argument("--keep-going", action="store_true", help="continue after a violation")
    parser.add_argument("--jobs", type=int, default=1, help="processes (default 1)")
    parser.add_argument("--quiet", action="store_true", help="a short line for each seed")
    given = parser.parse_args()
    if given.mixed and (given.corrected or given.outages or given.keys):
        parser.error("--mixed cannot be combined with --corrected, --outages or --keys")
    if given.fleets and (given.mixed or given.consensus):
        parser.error("--fleets cannot be combined with --mixed or --consensus")
    seeds: Iterable[int]
    if given.forever:
        seeds = itertools.count(int(time.time()))
    elif given.seeds:
        first, _, last = given.seeds.partition("..")
        seeds = range(int(first), int(last or first) + 1)
    else:
        seeds = (given.seed,)
    return run(
        run_seeds(
            seeds,
            given.minutes,
            given.jobs,
            mixed=given.mixed,
            corrected=given.corrected,
            consensus=given.consensus,
            outages=given.outages,
            trees=given.trees,
            keys=given.keys,
            fleets=given.fleets,
            schedules=given.schedules,
        ),
        keep_going=given.keep_going,
        quiet=given.quiet,
    )


def run(found: Iterable[SeedResult], *, keep_going: bool, quiet: bool) -> int:
    count, simulated_s, cpu_s = 0, 0.0, 0.0
    failed: list[int] = []
    try:
        for result in found:
            count += 1
            cpu_s += result.cpu_s
            if result.outcome is None:
                failed.append(result.seed)
                print(result.line(), flush=True)
                if not keep_going:
                    break
                continue
            simulated_s += result.outcome.simulated_s
            print(f"seed {result.seed} ok {result.cpu_s:.1f} s" if quiet else result.line(), flush=True)
    except KeyboardInterrupt:
        print("interrupted", flush=True)
    print(
        f"{count} seeds, {len(failed)} violations {failed[:20]}, {simulated_s / 60:.0f} simulated minutes, "
        f"{cpu_s:.0f} s of CPU, {simulated_s / max(cpu_s, 0.001):.0f} simulated seconds a second"
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
