"""Takes the README's picture of the dashboard, on a real cluster: `python -m tests.dashboard.picture`.

The page uses the font Inter where it is installed (Debian: fonts-inter).
"""

import tempfile
from datetime import UTC, datetime
from pathlib import Path

from tests.cluster.processes import ROOT
from tests.dashboard.browser import chromium
from tests.dashboard.shop import Shop, add_daily_business, empty_shop
from tests.dashboard.visitor import Visitor
from tests.waiting import let_last


def add_load(shop: Shop) -> None:
    """Adds hourly jobs that crowd at round minutes, as real ones do, and a backlog."""
    crowds = {60: 260, 30: 110, 15: 90, 5: 45, 1: 18}
    now = datetime.now(UTC)
    hourly = [
        {"handler": "warehouse.step", "cron_expr": f"{minute} * * * *"}
        for minute in range(60)
        for _ in range(sum(jobs for step, jobs in crowds.items() if minute % step == 0) + minute * 7 % 23)
    ]
    shop.call("POST", "jobs:batch-create", jobs=hourly)
    image = {"handler": "images.resize", "queue": "images", "run_at": now.isoformat(timespec="seconds")}
    for _ in range(4):
        shop.call("POST", "jobs:batch-create", jobs=[image] * 9_500)


def main() -> None:
    with (
        tempfile.TemporaryDirectory() as directory,
        empty_shop(Path(directory), nodes=3) as shop,
        chromium() as browser,
    ):
        shop.start_worker("app-1", queues=("default", "billing", "mail", "search"))
        shop.start_worker("media-1", "--concurrency=128", queues=("images",))
        add_daily_business(shop)
        add_load(shop)
        visitor = Visitor(browser.new_page(viewport={"width": 1360, "height": 830}, device_scale_factor=1.5))
        visitor.open(shop.url)
        let_last("the backlog drains", 30)
        visitor.sees("Draining at")
        visitor.page.screenshot(path=ROOT / "docs" / "dashboard.png")


if __name__ == "__main__":
    main()
