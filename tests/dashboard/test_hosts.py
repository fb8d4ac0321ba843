"""The Hosts page agrees with `raftsched hosts`, and the pages of jobs lead to it."""

import json

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, from_now
from tests.dashboard.visitor import Visitor
from tests.unit.cli.conftest import CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_problems_come_first_as_on_the_command_line(visitor: Visitor, shop: Shop, name: str) -> None:
    def add(host: str, queue: str = "mail", **settings: object) -> str:
        labels, interval = {"host": host, "declared-as": name}, {"every": "864000s", "start": from_now(days=9)}
        return shop.job(f"{host}/{name}", "mail.send", queue=queue, labels=labels, interval=interval, **settings)

    def run(job: str, status: str) -> None:
        shop.call("POST", f"jobs/{job}:trigger")
        shop.run_of(job, status)

    run(add("db1", payload={}, at_most_once=True, at_most_once_grace="7200s"), "SUCCEEDED")
    add("db2")
    shop.call("POST", f"jobs/{add('db3')}:pause", note="moving")
    run(down := add("web1", queue=name, start_deadline="1s"), "CANCELLED")
    run(failed := add("web2", payload={"bounce": "<b>No space left</b>"}, max_attempts=1), "DEAD_LETTER")
    shop.call("DELETE", f"jobs/{add('web3')}")
    until(lambda: shop.get(f"jobs/{down}/skipped")["items"], "the skip")
    lines = json.loads(CommandLine(shop.cluster.addresses[1]).run("--json", "hosts", name).stdout)["jobs"]
    assert [one["status"] for one in lines] == ["FAILED", "NO_WORKER", "PAUSED", "NO_RUN", "SUCCEEDED"]

    visitor.open(shop.url, f"jobs/db1/{name}")
    visitor.sees("No attempt starts twice. A run outlasts an outage of 2h.", within=visitor.card("Settings"))
    visitor.heading.get_by_role("link", name="All hosts").click()
    visitor.sees("3 problems in 5 jobs")
    rows = visitor.main.locator("tbody tr, .hosts li")
    expect(rows).to_contain_text([one["job_name"] for one in lines])
    for position, line in enumerate(lines):
        visitor.sees(line["status"].replace("_", " ").capitalize(), line["detail"], within=rows.nth(position))
    visitor.check_accessibility()
    visitor.leave()
    # The other tests count the cluster's dead letters and queues.
    for job in (failed, down):
        shop.call("POST", f"jobs/{job}:delete")
