"""Runs one worker of the Python SDK, with the handler and the options of programs/workers.go."""

import argparse
import asyncio
import mmap
import random
from pathlib import Path

from raftsched.client import Context, Worker


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for option, kind in (("--slots", int), ("--handlers", int), ("--handler-ms", float), ("--runs", Path)):
        parser.add_argument(option, type=kind, required=True)
    parser.add_argument("queues", nargs="+")
    arguments = parser.parse_args()
    with arguments.runs.open("r+b") as file:
        runs = mmap.mmap(file.fileno(), 0)

    async def send(context: Context, _payload: bytes) -> int:
        order = context.json()
        customer: int = order["customer"]
        fails = order.get("fails") and context.attempt == 1
        try:
            await asyncio.sleep(random.expovariate(1) * arguments.handler_ms / 1_000)
        finally:
            # A handler that is cancelled because its lease is lost counts as a run, as it does in Go.
            if not fails:
                runs[customer] = min(runs[customer] + 1, 255)
        if fails:
            raise ConnectionError(f"no response for customer {customer}")
        return customer

    app = Worker(queues=arguments.queues, concurrency=arguments.slots)
    for number in range(arguments.handlers):
        app.handler(f"h{number}")(send)
    app.run()


if __name__ == "__main__":
    main()
