"""Fan-out and fan-in: 2,000 child jobs and the sum of their results, on a worker that runs one job at a time.

The parent does not wait for its children, which would block the worker. It sends the children and a tree of jobs that
depend on them and add up their results. Then it returns.
"""

import asyncio

from raftsched.client import Worker, current_context

app = Worker(queues=["squares"], concurrency=1)
# The maximum number of jobs that one job can depend on.
WIDTH = 500


@app.task
async def square(number: int) -> int:
    return number * number


@app.task
async def add_up() -> int:
    ctx = current_context()
    results = await asyncio.gather(*(ctx.upstream_result(upstream.job_id) for upstream in ctx.upstreams))
    return sum(map(square.decode_result, results))


@app.task
async def sum_of_squares(count: int) -> int:
    """Returns the id of the job whose result will be the sum."""
    # Request ids make the sends idempotent, so a retry of this parent creates no duplicate children.
    key = current_context().idempotency_key
    sent = await app.asend_many((square.prepare(number) for number in range(count)), request_id=key)
    while len(sent) > 1:
        ids = [one.job_id for one in sent]
        sums = [add_up.using(depends_on=ids[at : at + WIDTH]).prepare() for at in range(0, len(ids), WIDTH)]
        sent = await app.asend_many(sums, request_id=f"{key}-{len(ids)}")
    return sent[0].job_id


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    parent = await sum_of_squares.asend(2_000)
    print(await add_up.sent(await parent.aresult()).aresult())
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# 2664667000
