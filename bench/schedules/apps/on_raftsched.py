"""Registers the schedules in one call, and runs a worker of the Python SDK."""

import os

from bench.schedules.records import record_start, registering
from raftsched.client import Worker

app = Worker([os.environ["BENCH_ADDRESS"]])


@app.task(name="remind")
async def remind(user: int) -> None:
    record_start(user)


if __name__ == "__main__":
    with registering() as (cron, users):
        app.schedule_many(remind.recurring(f"{user}/daily", cron=cron).prepare(user) for user in users)
    app.run()
