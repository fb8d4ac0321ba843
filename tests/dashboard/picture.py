"""Takes the README's screenshot of the dashboard: `python -m tests.dashboard.picture`.

The screenshot shows the Jobs page of a real, healthy three-node cluster. Each job gets its history from a backfill. The
nodes' clock is then set forward to the job's latest tick, so that the column "Last run" agrees with the schedule.

The page uses the font Inter if it is installed (Debian: fonts-inter).
"""

import tempfile
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple
from zoneinfo import ZoneInfo

from raftsched.client import Context, Worker
from tests.cluster.clocks import Clock
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import ROOT
from tests.dashboard.browser import chromium
from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until

# The clock only moves forward, so the screenshot is taken on a Tuesday in the future.
_TODAY = datetime.now(UTC)
SHOWN_AT = _TODAY.replace(hour=9, minute=7, second=0, microsecond=0) + timedelta(days=15 - _TODAY.weekday())


class Schedule(NamedTuple):
    name: str
    handler: str
    cron: str
    zone: str
    # The last tick before SHOWN_AT, as days before that Tuesday and the hour and minute in `zone`.
    last_tick: tuple[int, int, int]
    # The period to backfill, which must contain enough ticks to fill the column "Recent".
    history: timedelta

    def last_tick_time(self) -> datetime:
        days, hour, minute = self.last_tick
        return (SHOWN_AT - timedelta(days=days)).replace(hour=hour, minute=minute, tzinfo=ZoneInfo(self.zone))


SCHEDULES = [
    Schedule("refresh-prices", "catalog.refresh", "*/5 * * * *", "UTC", (0, 9, 5), timedelta(minutes=80)),
    Schedule("sync-inventory", "stock.sync", "0 * * * *", "UTC", (0, 9, 0), timedelta(hours=16)),
    Schedule("expire-carts", "carts.expire", "45 * * * *", "UTC", (0, 8, 45), timedelta(hours=16)),
    Schedule("rebuild-index", "search.rebuild", "0 4 * * SUN", "Asia/Tokyo", (2, 4, 0), timedelta(weeks=16)),
    Schedule("database-backup", "ops.backup", "0 */6 * * *", "UTC", (0, 6, 0), timedelta(days=4)),
    Schedule("nightly-invoices", "billing.close", "30 2 * * *", "Europe/Berlin", (0, 2, 30), timedelta(days=16)),
    Schedule("sales-report", "reports.sales", "0 18 * * MON-FRI", "America/New_York", (1, 18, 0), timedelta(days=22)),
    Schedule("weekly-digest", "mail.digest", "0 9 * * MON", "Europe/London", (1, 9, 0), timedelta(weeks=16)),
]


async def succeed(_context: Context) -> None:
    pass


# The worker process imports this module. Its command line replaces this placeholder address.
app = Worker(["127.0.0.1:1"])
for _schedule in SCHEDULES:
    app.handler(_schedule.handler)(succeed)


def add_with_history(shop: Shop, clock: Clock, schedule: Schedule) -> None:
    """Creates the job shortly before its last tick, backfills its history, and waits until that tick has succeeded."""
    tick = schedule.last_tick_time()
    set_time(shop, clock, tick - timedelta(minutes=3))
    cron = {"expression": schedule.cron, "time_zone": schedule.zone}
    job = shop.job(schedule.name, schedule.handler, cron=cron, overlap="ALLOW")
    start, end = tick - schedule.history, tick - timedelta(minutes=4)
    shop.call("POST", "backfills", job_id=job, start=start.isoformat(), end=end.isoformat(), interval="0.1s")
    until(lambda: shop.get(f"backfills?job_id={job}")["items"][0]["status"] == "DONE", "the backfill is done")
    until(lambda: not shop.get(f"jobs/{job}/executions?statuses=PENDING&statuses=LEASED")["items"], "all have run")
    set_time(shop, clock, tick - timedelta(seconds=2))

    def has_succeeded() -> bool:
        run = shop.get(f"jobs/{job}")["last_run"]
        return run["outcome"] == "SUCCEEDED" and datetime.fromisoformat(run["scheduled_for"]) == tick

    until(has_succeeded, f"{schedule.name} has run at its last tick")


def set_time(shop: Shop, clock: Clock, now: datetime) -> None:
    clock.set_offset(round(now.timestamp() - time.time()))
    reached = now - timedelta(seconds=1)
    until(lambda: datetime.fromisoformat(shop.get("status")["replicated_clock"]) >= reached, "the clock has jumped")


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, chromium() as browser:
        clock = Clock(Path(directory, "clock"))
        clock.set_offset(round((SHOWN_AT - timedelta(days=4)).timestamp() - time.time()))
        machines = dict.fromkeys((1, 2, 3), Machine(environment=clock.environment))
        worker_app = "tests.dashboard.picture:app"
        with closing(Cluster(Path(directory, "cluster"), machines=machines, worker_app=worker_app)) as cluster:
            shop = Shop(cluster.start())
            shop.wait_for_highest_level()
            shop.start_worker("app-1", queues=("default",))
            for schedule in sorted(SCHEDULES, key=Schedule.last_tick_time):
                add_with_history(shop, clock, schedule)
            set_time(shop, clock, SHOWN_AT)
            page = browser.new_page(viewport={"width": 1440, "height": 700}, device_scale_factor=1.5, timezone_id="UTC")
            visitor = Visitor(page)
            visitor.open(shop.url, "jobs?order=NEXT_RUN")
            visitor.sees(*(schedule.name for schedule in SCHEDULES))
            visitor.sees("3 of 3 nodes connected", within=visitor.status_line)
            page.screenshot(path=ROOT / "docs" / "dashboard.png")


if __name__ == "__main__":
    main()
