"""A nightly report on weekdays, with a calendar that excludes holidays."""

import asyncio
from datetime import date, datetime
from zoneinfo import ZoneInfo

from raftsched import App, Calendar, Client, Context, JobSpec

BERLIN = ZoneInfo("Europe/Berlin")
HOLIDAYS = Calendar("shop-holidays", dates=[date(2040, 12, 25), date(2040, 12, 26)])
REPORT = JobSpec(
    "reports.sales",
    cron="0 22 * * mon-fri",
    time_zone=BERLIN.key,
    calendars=[HOLIDAYS.name],
    payload={"shop": "Berlin"},
    queue="sales",
)

app = App(queues=["sales"])


@app.handler("reports.sales")
def report(ctx: Context) -> str:
    return f"sales report for {ctx.json()['shop']}"


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    async with Client() as client:
        await client.put_calendar(HOLIDAYS)
        for tick in await client.next_ticks(REPORT, after=datetime(2040, 12, 21, tzinfo=BERLIN), count=3):
            print(f"will run on {tick.astimezone(BERLIN):%a %d %b at %H:%M}")

        job = await client.create_spec(REPORT)
        # A trigger runs the job now, outside its schedule.
        result = await client.wait_result(await client.trigger(job.id))
        print(result.decode())
        await client.delete(job.id)
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# will run on Fri 21 Dec at 22:00
# will run on Mon 24 Dec at 22:00
# will run on Thu 27 Dec at 22:00
# sales report for Berlin
