"""Compares named schedules with their model: `python -m tests.reference.reminders --seeds 1..500`.

Exits with 1 if they differ.
"""

import argparse
import sys

from tests.reference.reminders import trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.reference.reminders", description=__doc__)
    parser.add_argument("--seeds", required=True, metavar="A..B", help="from A to B, both included; or one seed")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure, with one line for each")
    parser.add_argument("--shrink", action="store_true", help="omit the steps that a failure does not need")
    given = parser.parse_args()
    first, _, last = given.seeds.partition("..")
    count, attempts, failed = 0, 0, []
    for outcome in map(trial.run, range(int(first), int(last or first) + 1)):
        count, attempts = count + 1, attempts + outcome.attempts
        if outcome.fault:
            failed.append(outcome.seed)
            line = f"seed {outcome.seed}: {outcome.fault[:300]}"
            print(trial.shrink(outcome) if given.shrink else line if given.keep_going else outcome, flush=True)
            if not given.keep_going:
                break
    print(f"{count:,} seeds, {attempts:,} attempts, {len(failed)} failures {failed[:20]}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
