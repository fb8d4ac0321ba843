"""A slower task, a broken worker and a common error are found from the Overview, and `raftsched tasks` agrees."""

import json
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.dashboard.shop import Shop, empty_shop
from tests.dashboard.visitor import Visitor
from tests.unit.cli.conftest import CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_the_overview_leads_to_a_slower_task(visitor: Visitor, shop: Shop, name: str) -> None:
    def run(count: int, seconds: float, total: int) -> str:
        """Runs jobs, and returns the end of the time bucket by which all have been recorded."""
        job = {"namespace": name, "handler": "images.resize", "payload": seconds, "delay": "0s"}
        shop.call("POST", "jobs:batch-create", jobs=[job] * count)
        path = f"handler-stats?namespace={name}"
        until(lambda: [one["current"]["attempts"] for one in shop.get(path)["items"]] == [total], "the runs", 60)
        return shop.get(path)["periods"]["end_time"]

    end = datetime.fromisoformat(run(60, 0.01, 60))
    until(lambda: datetime.now(UTC) > end, "the next time bucket", 60)
    run(8, 2, 68)
    command_line = CommandLine(shop.cluster.addresses[1])
    (task,) = json.loads(command_line.run("--json", "tasks", "--namespace", name).stdout)["handlers"]
    assert (task["slowdown"]["runs"], task["slowdown"]["earlier_runs"]) == (8, 60)
    assert f"{name}/images.resize is " in command_line.run("tasks").stdout

    visitor.open(shop.url, f"tasks?namespace={name}&q=RESIZE&order=P95")
    visitor.sees(re.compile(r"[\d.]+× slower"), within=visitor.row("images.resize"))
    visitor.check_accessibility()
    visitor.open(shop.url)
    visitor.card("Slower tasks").get_by_role("link", name=f"{name} · images.resize").click()
    visitor.sees("the median of 8 runs", "In the 60 runs before", "Waiting time")
    visitor.check_accessibility()
    visitor.main.get_by_role("link", name="Executions of this task").click()
    visitor.sees("Succeeded", within=visitor.row("images.resize").first)
    visitor.leave()
    shop.call("POST", "bulk-actions", kind="DELETE_JOBS", jobs={"namespace": name, "handler": "images.resize"})


def test_the_overview_leads_to_a_broken_worker_and_a_common_error(visitor: Visitor, tmp_path: Path) -> None:
    def send(payloads: list[dict[str, str]]) -> None:
        job = {"handler": "mail.send", "delay": "0s", "max_attempts": 1}
        shop.call("POST", "jobs:batch-create", jobs=[{**job, "payload": one} for one in payloads])
        until(lambda: not shop.get("executions?statuses=PENDING&statuses=LEASED&statuses=RUNNING")["items"], "the runs")

    def has_failed_on_the_broken_worker() -> bool:
        send([{"to": "ann"}] * 20)
        return len(shop.get("failure-groups")["items"]) == 2

    with empty_shop(tmp_path / "cluster") as shop:
        shop.start_worker("web-1")
        send(
            [{"bounce": f"relay-{n}.example.com refused 'user{n}'"} if n % 3 == 0 else {"to": "bo"} for n in range(900)]
        )
        shop.cluster.start_worker("web-2", environment={"DISK_IS_FULL": "1"})
        until(has_failed_on_the_broken_worker, "the broken worker has taken a job")

        visitor.open(shop.url)
        causes = visitor.card("Problems").locator("tbody tr")
        visitor.sees("mail.send", "* refused *", "300", "web-1", within=causes.first)
        visitor.sees("No space left on device", "web-2", within=causes.nth(1))
        visitor.check_accessibility()
        causes.first.get_by_role("link", name="300").click()
        visitor.sees("300 dead letters", "relay-897.example.com refused 'user897'")
        visitor.leave()
