"""A workflow: two jobs fetch orders in parallel, and a third adds up their results."""

import asyncio
import json

from raftsched import App, Client, Context, JobSpec, Node

ORDERS = {"north": [120, 80], "south": [45, 30, 25]}

app = App(queues=["orders"])


@app.handler("orders.fetch")
def fetch(ctx: Context) -> list[int]:
    return ORDERS[ctx.payload.decode()]


@app.handler("orders.total")
async def total(ctx: Context) -> dict[str, int]:
    totals = {}
    for upstream in ctx.upstreams:
        orders = json.loads(await ctx.aget_upstream_result(upstream.node))
        totals[upstream.node] = sum(orders)
    return totals


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    # The two fetch steps run now. If both had the same cron schedule, the whole workflow would run on that schedule.
    nodes = [
        Node("north", JobSpec("orders.fetch", payload="north", queue="orders")),
        Node("south", JobSpec("orders.fetch", payload="south", queue="orders")),
        Node("total", JobSpec("orders.total", queue="orders"), depends_on=["north", "south"]),
    ]
    async with Client() as client:
        workflow = await client.create_workflow(nodes)
        print(json.loads(await client.wait_result(workflow.job_ids["total"])))
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# {'north': 200, 'south': 100}
