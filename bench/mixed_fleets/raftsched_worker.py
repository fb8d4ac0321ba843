"""Runs one worker of the Python SDK. The argument is its number of slots."""

import os
import sys

from bench.mixed_fleets.handler import HANDLERS, OWN_DEFAULTS, run
from raftsched.client import Context, Worker


def handle(context: Context) -> None:
    run(**context.json(), attempt=context.attempt)


if __name__ == "__main__":
    app = Worker([os.environ["BENCH_ADDRESS"]], name=os.environ["BENCH_WORKER"], concurrency=int(sys.argv[1]))
    for name in (*HANDLERS, OWN_DEFAULTS):
        app.handler(name)(handle)
    app.run()
