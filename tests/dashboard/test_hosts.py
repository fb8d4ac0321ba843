"""The Hosts page ranks hosts, agrees with `raftsched hosts`, and the pages of jobs lead to it."""

import json
import re
import sys
from pathlib import Path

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
    for line in lines:
        row = rows.filter(has_text=line["job_name"])
        visitor.sees(line["status"].replace("_", " ").capitalize(), line["detail"], within=row)
    expect(rows).to_contain_text(["web1/", "web2/", "db3/", "db2/", "db1/"])
    visitor.check_accessibility()

    visitor.heading.get_by_role("link", name="Every host").click()
    visitor.sees("web1", "Cannot run jobs", within=rows.first)
    visitor.sees("<b>No space left</b>", within=rows.filter(has_text="web2"))
    visitor.check_accessibility()
    visitor.main.get_by_role("link", name="web1", exact=True).click()
    visitor.sees("1 problem in 1 job", f"no worker takes mail.send from the queue {name}")

    # The page says what it lacks if the hosts cannot be read.
    visitor.expected_statuses.add(404)
    visitor.page.route("**/api/hosts?*", lambda route: route.fulfill(status=404, json={"detail": "no such route"}))
    visitor.sees("Missing workers and paused queues are not shown", "Skipped")
    visitor.leave()
    # The other tests count the cluster's dead letters and queues.
    for job in (failed, down):
        shop.call("POST", f"jobs/{job}:delete")


@pytest.mark.parametrize("screen", ["phone", "desktop"])
def test_a_failed_line_is_a_problem_while_its_next_run_is_in_progress(
    visitor: Visitor, shop: Shop, name: str, tmp_path: Path
) -> None:
    options = "--shell", f"--name={name}", f"--queue={name}", f"--node={shop.cluster.addresses[1]}"
    command, interval = "echo disk full; exit 11", {"every": "864000s", "start": from_now(days=9)}
    job = shop.job(
        f"{name}/dump", "shell.run", queue=name, payload={"command": command}, max_attempts=1, interval=interval
    )
    visitor.open(shop.url, f"queues/{name}")
    visitor.sees("No worker serves this queue", f"worker --shell --queue {name}", within=visitor.card("Workers"))
    worker = shop.cluster.start_worker_program(name, [sys.executable, "-m", "raftsched.cli.main", "worker", *options])
    try:
        shop.call("POST", f"jobs/{job}:trigger")
        failed = shop.run_of(job, "DEAD_LETTER")
        release = tmp_path / "release"
        shop.call("POST", f"jobs/{job}:trigger", payload={"command": f"until test -e {release}; do sleep 0.1; done"})
        shop.run_of(job, "RUNNING")
        visitor.open(shop.url, "hosts")
        visitor.sees("1 problem in 1 job", within=visitor.main.locator("tbody tr, .hosts li").filter(has_text=name))
        visitor.open(shop.url, f"hosts?host={name}")
        result = CommandLine(shop.cluster.addresses[1]).run("--json", "hosts", "--host", name)
        (line,) = json.loads(result.stdout)["jobs"]
        assert (result.exit_code, line["status"]) == (1, "FAILED")
        visitor.sees("1 problem in 1 job", line["detail"], "a run is in progress", command)
        expect(visitor.main.get_by_role("link", name="Failed")).to_have_attribute("href", f"#/runs/{failed}")
        visitor.check_accessibility()
        visitor.open(shop.url, f"jobs?queue={name}")
        expect(visitor.row(name).locator(".badge")).to_have_text("Dead letter")
        visitor.open(shop.url, f"hosts?host={name}")
        release.touch()
        visitor.sees("No problems in 1 job")
    finally:
        visitor.leave()
        worker.terminate()
        del shop.cluster.workers[name]
        shop.call("POST", f"jobs/{job}:delete")


def test_silent_and_recovered_lines_hide_no_problem(visitor: Visitor, shop: Shop, name: str) -> None:
    def add(host: str, line: str, command: str) -> str:
        payload = {"command": command, "env": {"RAFTSCHED_REPORT_STDERR": "1"}}
        settings = {"labels": {"crontab.source": "root"}, "interval": {"every": "864000s", "start": from_now(days=9)}}
        return shop.job(f"{host}/{line}", "shell.run", queue=host, payload=payload, max_attempts=1, **settings)

    options = "--shell", f"--name={name}", f"--queue={name}", f"--node={shop.cluster.addresses[1]}"
    worker = shop.cluster.start_worker_program(name, [sys.executable, "-m", "raftsched.cli.main", "worker", *options])
    dump = "printf '%s\\n' 'a notice' '<b>no database</b>' >&2 | cat"
    jobs = [add(name, "dump", dump), add(name, "tar", "echo disk full; exit 2")]
    jobs += [add(name, f"guard-{number}", f"test -e /no/spool{number} && true") for number in range(3)]
    jobs += [add(name, "hidden", "test -e /no/disk 2>/dev/null")]
    jobs += [blip := add(name, "blip", "echo network is down; exit 2")]
    for job in jobs:
        shop.call("POST", f"jobs/{job}:trigger")
    shop.run_of(blip, "DEAD_LETTER")
    shop.call("POST", f"jobs/{blip}:trigger", payload={"command": "true"})
    jobs.append(add(f"{name}-down", "dump", dump))
    try:
        visitor.open(shop.url)
        rows = visitor.card("Problems").locator("tbody tr, li")
        expect(rows).to_contain_text(
            [f"The host {name}-down", "disk full", "<b>no database</b>", "network is down", "3 crontab lines"]
        )
        visitor.sees("3 crontab lines", within=rows.last)
        visitor.check_accessibility()
        rows.get_by_role("link", name=f"The host {name}-down").click()
        visitor.sees("1 problem in 1 job")

        # In a large cluster, the page finds the jobs by name, unless it is asked to search.
        large = {**shop.get("status"), "jobs": 1_000_000}
        visitor.page.route(re.compile(r"/api/status"), lambda route: route.fulfill(json=large))
        visitor.open(shop.url, "hosts")
        visitor.sees(f"{name}-down", "Cannot run jobs")
        visitor.main.get_by_role("link", name="Search all jobs").click()
        expect(visitor.main.get_by_role("link", name=name, exact=True)).to_have_attribute("href", re.compile("search="))
        visitor.page.unroute_all(behavior="ignoreErrors")
        visitor.open(shop.url, f"hosts?host={name}")
        visitor.sees("2 failed, 1 wrote errors, 3 failed silently", "a notice · <b>no database</b>")
        visitor.main.get_by_role("link", name="Wrote errors").click()
        visitor.sees("has written to standard error", dump, "Is reported")
        visitor.open(shop.url, "alerts")
        visitor.sees(dump, within=visitor.card("Open"))
    finally:
        visitor.leave()
        for job in jobs:
            shop.call("POST", f"jobs/{job}:delete")
        del shop.cluster.workers[name]
        worker.terminate()
