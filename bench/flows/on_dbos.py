"""The flows as workflows of DBOS, which all run in this process."""

import importlib.metadata
import os
import time
from typing import Any

from dbos import DBOS

from bench.flows.protocol import SLEEP_S, WAKES, serve

DBOS(config={"name": "bench", "system_database_url": os.environ["BENCH_DATABASE"], "log_level": "ERROR"})


@DBOS.step()
def echo(number: int) -> int:
    return number


@DBOS.step()
def now() -> float:
    return time.time()


@DBOS.workflow()
def steps(size: int) -> int:
    return sum(echo(number) for number in range(size))


@DBOS.workflow()
def child(number: int) -> int:
    return number


@DBOS.workflow()
def children(size: int) -> int:
    return sum(child(number) for number in range(size))


@DBOS.workflow()
def wakes(size: int) -> dict[str, float]:
    total = sum(echo(number) for number in range(size))
    began = now()
    for number in range(WAKES):
        echo(number)
        DBOS.sleep(SLEEP_S)
    return {"total": total, "wake_s": (time.time() - began) / WAKES}


def run(flow: Any, size: int, count: int) -> list[Any]:
    """Calls a single workflow directly, and starts several in threads. A queue would add its polling interval."""
    if count == 1:
        return [flow(size)]
    handles = [DBOS.start_workflow(flow, size) for _ in range(count)]
    return [handle.get_result() for handle in handles]


if __name__ == "__main__":
    DBOS.launch()
    serve(importlib.metadata.version("dbos"), {"steps": steps, "children": children, "wakes": wakes}, run)
    DBOS.destroy()
