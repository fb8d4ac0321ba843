"""The worker application of bench.children."""

import time
from dataclasses import dataclass

from raftsched.client import Worker, current_context

PARTS, PARENTS = "parts", "parents"

# This address is a placeholder. The worker's command line supplies the real nodes.
app = Worker(["127.0.0.1:1"])


@dataclass
class _Runs:
    """The runs of `part` in this process since `take_rate` last returned a rate."""

    count: int = 0
    first_s: float = 0.0
    last_s: float = 0.0


_runs = _Runs()


@app.task(queue=PARTS, inline=True)
def part(number: int) -> int:
    _runs.last_s = time.monotonic()
    if not _runs.count:
        _runs.first_s = _runs.last_s
    _runs.count += 1
    return number


@app.task(inline=True)
def take_rate(count: int) -> float:
    """Returns the parts per second from the first start to the last, or 0 until `count` parts have run."""
    if _runs.count < count:
        return 0.0
    _runs.count = 0
    return count / (_runs.last_s - _runs.first_s)


@app.task(queue=PARENTS, run_timeout=3_600, strict=True)
def parent(count: int) -> int:
    ctx = current_context()
    parts = ctx.spawn(part.prepare(number) for number in range(count))
    ctx.wait()
    return sum(parts.results())


@app.task(queue=PARENTS, strict=True)
def chain(links: int) -> int:
    ctx, total = current_context(), 0
    for position in range(links):
        link = ctx.spawn([part.prepare(total + 1)], key=f"link-{position}")
        ctx.wait()
        (total,) = link.results()
    return total
