"""The flows on raftsched. A worker imports this module, and running it sends them. The previous release runs it too."""

import importlib.metadata
import os
import time
from pathlib import Path
from typing import Any

from bench.flows.protocol import SLEEP_S, TIMEOUT_S, WAKES, serve
from raftsched import App, current_context

app = App(concurrency=200, send_timeout=60)
# For each round of the running loop, the time and the CPU time of node and worker at its start, in seconds. In the
# flow's arguments, this list would make later rounds cost more.
_round_starts: list[tuple[float, float]] = []


def echo(number: int) -> int:
    return number


def record_round() -> None:
    user_ticks, system_ticks = Path("/proc", os.environ["BENCH_NODE_PID"], "stat").read_text().split()[13:15]
    node_cpu_s = (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")
    _round_starts.append((time.perf_counter(), node_cpu_s + time.process_time()))


@app.task(name="steps")
def steps(size: int) -> int:
    return sum(current_context().step(f"s{number}", echo, number) for number in range(size))


@app.task(name="child")
def child(number: int) -> int:
    return number


@app.task(name="children")
def children(size: int) -> int:
    ctx, total = current_context(), 0
    for number in range(size):
        spawned = ctx.spawn([child.prepare(number)], key=f"k{number}")
        ctx.wait()
        total += sum(spawned.results())
    return total


@app.task(name="wakes")
def wakes(size: int) -> dict[str, float]:
    ctx, total = current_context(), 0
    for number in range(size):
        total += ctx.step(f"s{number}", echo, number)
    began = ctx.step("began", time.time)
    for number in range(WAKES):
        ctx.step(f"t{number}", echo, number)
        ctx.sleep(SLEEP_S)
    return {"total": total, "wake_s": (time.time() - began) / WAKES}


@app.task(name="loop")
def loop(rounds_left: int) -> list[tuple[float, float]]:
    ctx = current_context()
    ctx.step("record", record_round)
    if rounds_left:
        ctx.sleep(SLEEP_S)
        ctx.continue_as_new(loop.prepare(rounds_left - 1))
    starts = _round_starts.copy()
    _round_starts.clear()
    return starts


def run(flow: Any, size: int, count: int) -> list[Any]:
    handles = [flow.send(size) for _ in range(count)]
    return [handle.result(TIMEOUT_S) for handle in handles]


if __name__ == "__main__":
    flows = {"steps": steps, "children": children, "wakes": wakes, "loop": loop}
    serve(importlib.metadata.version("raftsched"), flows, run)
