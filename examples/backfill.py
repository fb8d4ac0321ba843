"""A backfill: a new daily job also runs for three days that passed before it existed."""

import asyncio
from datetime import UTC, datetime, timedelta

from raftsched import App, BackfillState, Client, Context

START = datetime(2025, 3, 1, tzinfo=UTC)
END = datetime(2025, 3, 4, tzinfo=UTC)

app = App(queues=["statistics"])


@app.handler("statistics.daily")
def compute(ctx: Context) -> None:
    # Take the day from the scheduled time, not from the clock: a backfilled run starts long after that day.
    print("statistics for", ctx.scheduled_for.date())


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    async with Client() as client:
        job = await client.create("statistics.daily", cron="0 6 * * *", queue="statistics")
        backfill = await client.create_backfill(job.id, START, END, interval=timedelta(milliseconds=100))
        while backfill.state is BackfillState.RUNNING:
            await asyncio.sleep(0.1)
            backfill = await client.get_backfill(backfill.id)
        # The runs for all three days have been created now, but the last one may still be running.
        await client.wait_result(job)

        again = await client.preview_backfill(job.id, START, END)
        print(f"a second backfill would skip {again.passed_over} of {again.total} days")
        await client.delete(job.id)
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# statistics for 2025-03-01
# statistics for 2025-03-02
# statistics for 2025-03-03
# a second backfill would skip 3 of 3 days
