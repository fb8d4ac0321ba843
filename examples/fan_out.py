"""Fan-out to 2,000 children and a sum of their results, on a worker with a single slot.

The parent waits for nobody. It sends the children and a tree of sums that depend on them, and ends.
"""

import asyncio

from raftsched.client import Worker, current_context

app = Worker(queues=["squares"], concurrency=1)
# A job can depend on at most so many others.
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
    """Returns the id of the job that will have the sum."""
    # With request ids, a second attempt of this parent gets the same children.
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
