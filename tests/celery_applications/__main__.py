"""Runs Airflow and Merlin on a busy machine, and through a killed leader, a network gap and a killed worker.

Only the broker's URL differs between raftsched and Redis, which has no leader. The exit status is 1 if an outcome is
wrong, and 2 if an application cannot be installed. The logs are kept only after a wrong outcome.
"""

import argparse
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.compare.packages import CannotInstall
from tests.celery_applications.airflow import Airflow
from tests.celery_applications.application import Application
from tests.celery_applications.brokers import running_broker
from tests.celery_applications.merlin import Merlin
from tests.celery_applications.scenarios import SCENARIOS
from tests.celery_applications.workflow import LONG_STEPS, Workflow

APPLICATIONS: dict[str, type[Application]] = {Airflow.name: Airflow, Merlin.name: Merlin}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("application", nargs="?", choices=APPLICATIONS, help="run this application only")
    parser.add_argument("--broker", choices=("raftsched", "redis"), default="raftsched", help="(%(default)s)")
    parser.add_argument("--skip", action="append", choices=SCENARIOS, default=[], help="leave out this scenario")
    return parser.parse_args()


def run(name: str, broker_name: str, scenarios: list[str], directory: Path) -> None:
    """Starts an application once, and runs the scenarios in a row. Raises AssertionError or CannotInstall."""
    with running_broker(broker_name, directory) as broker, ExitStack() as cleanup:
        application = APPLICATIONS[name](directory, cleanup)
        workflows = [Workflow(directory / one, LONG_STEPS if one == "killed_worker" else ()) for one in scenarios]
        application.start(broker.url, workflows)
        application.start_worker()
        for count, workflow in enumerate(workflows, 1):
            print(f"  {workflow.name}: ", end="", flush=True)
            began_s = time.monotonic()
            workflow.directory.mkdir()
            SCENARIOS[workflow.name](application, broker, workflow)
            application.wait(partial(application.has_ended, workflow), "the workflow ends")
            # Earlier workflows are checked again, since a duplicate can come late.
            problems = [problem for one in workflows[:count] for problem in one.problems()]
            problems += application.problems(workflows[:count])
            assert not problems, "\n    ".join(["wrong outcomes", *problems])
            print(f"passed in {time.monotonic() - began_s:.0f} s")


def main() -> int:
    arguments, status = parse(), 0
    skipped = arguments.skip + (["killed_leader"] if arguments.broker == "redis" else [])
    scenarios = [scenario for scenario in SCENARIOS if scenario not in skipped]
    for name in [arguments.application] if arguments.application else APPLICATIONS:
        directory = Path(tempfile.mkdtemp(prefix=f"raftsched-{name}-"))
        print(f"Running {name} on {arguments.broker}, with logs in {directory}", flush=True)
        try:
            run(name, arguments.broker, scenarios, directory)
        except AssertionError as error:
            print(f"failed: {error}")
            status = 1
            continue
        except CannotInstall as error:
            print(error, file=sys.stderr)
            status = status or 2
        shutil.rmtree(directory)
    return status


if __name__ == "__main__":
    sys.exit(main())
