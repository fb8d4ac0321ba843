"""Measures a node's CPU time while many callers wait for results, and while a worker then runs their jobs.

    python -m bench.waiters [--python .venv/releases/0.4.0-*/venv/bin/python] [--clients 1000]

The callers are coroutines. With as many clients as callers, each has its own connection, as a process would.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from bench.support.measure import take_snapshot, used_between
from tests.cluster.harness import Cluster, Machine

# Another release's interpreter runs these programs too, so they import nothing from this repository.
_APPLICATION = """
import asyncio, resource, sys
from raftsched.client import Worker
def application():
    app = Worker([sys.argv[1]])
    @app.task(name="echo")
    def echo(number: int) -> int:
        return number
    return app, echo
"""
WORKER = f"{_APPLICATION}application()[0].run()"
CALLERS = f"""{_APPLICATION}
async def main():
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    tasks, numbers = [application()[1] for _ in range(int(sys.argv[3]))], [*range(int(sys.argv[2]))]
    sent = [await tasks[number % len(tasks)].asend(number) for number in numbers]
    print("waiting", flush=True)
    print(await asyncio.gather(*(one.aresult() for one in sent)) == numbers, flush=True)
asyncio.run(main())
"""


def measure(cluster: Cluster, python: str, waiters: int, clients: int, seconds: float) -> dict[str, float]:
    command = [python, "-c", CALLERS, cluster.addresses[1], str(waiters), str(clients)]
    programs = [callers := subprocess.Popen(command, stdout=subprocess.PIPE, text=True)]
    try:
        assert callers.stdout.readline() == "waiting\n"
        # Both polls and long polls become rarer at first.
        time.sleep(seconds)
        began = take_snapshot(cluster)
        time.sleep(seconds)
        waited, waited_s = take_snapshot(cluster), time.monotonic()
        programs.append(subprocess.Popen([python, "-c", WORKER, cluster.addresses[1]]))
        assert callers.stdout.readline() == "True\n"
        return {
            "waiting_node_cpu_percent": round(100 * used_between(began, waited)["node-1"].cpu_s / seconds, 1),
            "finishing_node_cpu_s": round(used_between(waited, take_snapshot(cluster))["node-1"].cpu_s, 2),
            "worker_start_to_last_result_s": round(time.monotonic() - waited_s, 2),
        }
    finally:
        for program in programs:
            program.kill()
            program.communicate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--python", default=sys.executable, help="interpreter of the release to measure (this one)")
    parser.add_argument("--waiters", type=int, default=1_000, help="callers, each with its own job (1000)")
    parser.add_argument("--clients", type=int, default=1, help="clients that the callers share (1)")
    parser.add_argument("--seconds", type=float, default=20.0, help="time of the warm-up, and of the measurement (20)")
    arguments = parser.parse_args()
    if min(arguments.waiters, arguments.clients, arguments.seconds) <= 0:
        parser.error("--waiters, --clients and --seconds must be positive")
    python = os.path.abspath(arguments.python)
    with (
        tempfile.TemporaryDirectory(prefix="raftsched-waiters-") as directory,
        closing(Cluster(Path(directory), nodes=1, machines={1: Machine(python=python)})) as cluster,
    ):
        print(json.dumps(measure(cluster.start(), python, arguments.waiters, arguments.clients, arguments.seconds)))


if __name__ == "__main__":
    main()
