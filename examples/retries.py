"""Retries and dead letters: a job uses up its attempts in an outage, and succeeds when it is replayed."""

import asyncio
from datetime import timedelta

from raftsched import App, Client, Context, JobFailed, RetryPolicy

app = App(queues=["outgoing-mail"])
mail_server_is_up = asyncio.Event()


@app.handler("mail.deliver")
async def deliver(ctx: Context) -> str:
    print(f"attempt {ctx.attempt} of {ctx.max_attempts}")
    if not mail_server_is_up.is_set():
        # The worker logs each failure to standard error. PermanentError would skip the remaining attempts.
        raise ConnectionError("the mail server is down")
    return "delivered"


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    async with Client() as client:
        retry = RetryPolicy(max_attempts=3, initial_backoff=timedelta(milliseconds=100))
        job = await client.create("mail.deliver", retry=retry, queue="outgoing-mail")
        try:
            await client.wait_result(job)
        except JobFailed:
            print("the job has failed")

        mail_server_is_up.set()
        async for dead_letter in client.dead_letters(linearizable=True):
            if dead_letter.execution.job_id == job.id:
                print("replaying after", dead_letter.execution.error.splitlines()[0])
                await client.replay([dead_letter.execution.id])
        result = await client.wait_result(job)
        print(result.decode())
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# attempt 1 of 3
# attempt 2 of 3
# attempt 3 of 3
# the job has failed
# replaying after ConnectionError: the mail server is down
# attempt 1 of 3
# delivered
