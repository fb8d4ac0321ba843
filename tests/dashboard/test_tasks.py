"""A task that has become slower is found from the Overview, and `raftsched tasks` agrees."""

import json
import re
from datetime import UTC, datetime

import pytest

from tests.dashboard.shop import Shop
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
