"""Runs Celery's own integration tests with Redis and with raftsched, each as both broker and result backend.

    python -m tests.celery_suite
    python -m tests.celery_suite --broker raftsched -k revoked
    python -m tests.celery_suite --celery 5.5.3 t/integration/test_canvas.py::test_chord

The exit code is 1 if a test passes on Redis but not on raftsched, or with --broker if any test fails. The tests in
outcomes.py are exempt. It is 2 if the suite could not run. The logs are kept unless every test ended well at
its first try.
"""

import argparse
import importlib.metadata
import shutil
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from bench.compare.packages import CannotInstall
from tests.celery_suite.outcomes import BROKERS, FAULTS, Result, Results, differences, report, time_limit_of
from tests.celery_suite.shard import Shard
from tests.celery_suite.suite import CannotRun, Suite
from tests.cluster.processes import free_ports


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tests", nargs="*", help="files or ids in Celery's sdist (those of suite.py)")
    parser.add_argument("-k", dest="keywords", default="", help="select tests by pytest's expression")
    parser.add_argument("--broker", choices=BROKERS, help="run on this broker only")
    parser.add_argument("--backend", choices=BROKERS, default="raftsched", help="for the broker raftsched (itself)")
    parser.add_argument("--celery", default=importlib.metadata.version("celery"), help="Celery's version (%(default)s)")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3, 5), help="the size of each shard's cluster (1)")
    parser.add_argument("--shards", type=int, default=6, help="parallel pytest processes for each broker (6)")
    parser.add_argument("--timeout-s", type=float, default=240, help="for each test; two tests wait for 150 s (240)")
    arguments = parser.parse_args()
    if min(arguments.shards, arguments.timeout_s) <= 0:
        parser.error("--shards and --timeout-s must be above 0")
    return arguments


def run(arguments: argparse.Namespace, suite: Suite, tests: list[str], directory: Path) -> Results:
    """Runs the timed tests alone, and then all shards of all brokers at once, since the other tests mostly wait."""
    results: dict[str, dict[str, Result]] = {broker: {} for broker in BROKERS if arguments.broker in (None, broker)}
    stop, shards = threading.Event(), arguments.shards
    # The first call creates the sequence of ports. Threads that each create their own can draw the same port.
    free_ports(1)
    timed = [test for test in tests if time_limit_of(test)]
    others = [test for test in tests if test not in timed]

    def shard(broker: str, name: object) -> Shard:
        own = directory / f"{broker}-{name}"
        return Shard(suite, broker, arguments.backend, arguments.nodes, arguments.timeout_s, own, stop)

    for broker in results:
        results[broker] |= shard(broker, "timed").run(timed)
    with ThreadPoolExecutor(len(results) * shards) as pool:
        try:
            runs = {}
            for broker in results:
                for index in range(shards):
                    runs[pool.submit(shard(broker, index + 1).run, others[index::shards])] = broker
            for done in as_completed(runs):
                results[runs[done]] |= done.result()
        finally:
            stop.set()
    return results


def main() -> int:
    arguments = parse()
    try:
        suite = Suite(arguments.celery)
        tests = suite.tests(arguments.tests, arguments.keywords)
        directory = Path(tempfile.mkdtemp(prefix="raftsched-celery-suite-"))
        print(f"Running {len(tests)} tests of Celery {arguments.celery}, with logs in {directory}", flush=True)
        results = run(arguments, suite, tests, directory)
    except (CannotInstall, CannotRun) as error:
        print(error, file=sys.stderr)
        return 2
    print("", *report(results), sep="\n")
    if differences(results):
        return 1
    if all(one.outcome not in FAULTS and one.tries == 1 for tests in results.values() for one in tests.values()):
        shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
