"""A first job: run a handler now and again a moment later, and read its results."""

import asyncio
from datetime import timedelta

from raftsched import App, Client, Context

app = App(queues=["greetings"])


@app.handler("greet")
def greet(ctx: Context) -> str:
    return f"hello, {ctx.json()['name']}"


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    async with Client() as client:
        now = await client.create("greet", payload={"name": "Ada"}, queue="greetings")
        later = await client.create("greet", payload={"name": "Grace"}, queue="greetings", delay=timedelta(seconds=1))
        for job in (now, later):
            result = await client.wait_result(job)
            print(result.decode())
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# hello, Ada
# hello, Grace
