"""Pages show the right times, causes and namespaces, and claim nothing that they do not know."""

import re
import sys

import pytest
from playwright.sync_api import Route, expect

from tests.dashboard.shop import Shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_a_flow_sleeps_until_cancelled(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.nap")
    run = shop.run_of(job, "SNOOZED")
    wakes = shop.get(f"executions/{run}")["retry_time"]
    visitor.open(shop.url, f"runs/{run}")
    shown = visitor.card("Details").locator(f"time[datetime='{wakes}']").inner_text()
    for view, text in ((f"runs?q={name}", f"Wakes on {shown}"), (f"jobs?q={name}", re.compile(r"wakes in (59m|1h)"))):
        visitor.open(shop.url, view)
        visitor.sees(text, within=visitor.row(name))
    visitor.open(shop.url, "queues/default")
    visitor.card("Now").get_by_role("link", name="execution").first.click()
    expect(visitor.main.get_by_label("Status")).to_have_value("ready")
    expect(visitor.page.locator(".loading")).to_have_count(0)
    expect(visitor.row(name)).to_have_count(0)

    assert shop.call("POST", f"executions/{run}:cancel")["end_time"] is None
    visitor.open(shop.url, f"runs/{run}")
    visitor.sees("Cancelled", within=visitor.heading)
    expect(visitor.card("Details")).not_to_contain_text(re.compile("ended", re.IGNORECASE))


def test_output_follows_a_traceback(visitor: Visitor, shop: Shop, name: str) -> None:
    options = "--shell", f"--name={name}", f"--queue={name}", f"--node={shop.cluster.addresses[1]}"
    worker = shop.cluster.start_worker_program(name, [sys.executable, "-m", "raftsched.cli.main", "worker", *options])
    payload = {"command": f"{sys.executable} -c 'open(\"/no/ledger\")' 2>&1; echo step $((1)); exit 1"}
    interval = {"every": "864000s", "start": from_now(days=9)}
    job = shop.job(f"{name}/dump", "shell.run", queue=name, payload=payload, max_attempts=1, interval=interval)
    try:
        shop.call("POST", f"jobs/{job}:trigger")
        assert shop.get(f"executions/{shop.run_of(job, 'DEAD_LETTER')}")["error"].strip().endswith("step 1")
        for view in (f"hosts?host={name}", f"runs?queue={name}"):
            visitor.open(shop.url, view)
            visitor.sees("FileNotFoundError")
            expect(visitor.main).not_to_contain_text("step 1")
    finally:
        visitor.leave()
        worker.terminate()
        del shop.cluster.workers[name]
        shop.call("POST", f"jobs/{job}:delete")


def test_pages_name_the_namespace(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, queue=name, namespace="payroll", cron_expr=f"0 {quiet_hour()} * * *")
    options = f"--queue {name} --namespace payroll"
    visitor.open(shop.url, f"queues/{name}")
    visitor.sees(options, within=visitor.card("Workers"))
    shop.call("POST", f"jobs/{job}:trigger")
    visitor.sees(options, within=visitor.main.locator(".explanation"))
    visitor.sees(options, within=visitor.card("Workers"))
    visitor.open(shop.url)
    visitor.sees(options, within=visitor.card("Problems"))
    visitor.open(shop.url, f"queues?q={name}")
    visitor.sees("Waiting in payroll", within=visitor.row(name))
    visitor.open(shop.url, f"changes?job={job}")
    visitor.sees("in payroll", within=visitor.card("Audit trail"))

    shop.cluster.start_worker(name, *options.split())
    try:
        shop.run_of(job, "SUCCEEDED")
        visitor.open(shop.url, "workers")
        for worker, namespace in ((name, "payroll"), ("worker-1", "All")):
            expect(visitor.row(worker).locator("[data-label=Namespace]")).to_have_text(namespace)
    finally:
        visitor.leave()
        shop.cluster.workers.pop(name).terminate()
        shop.call("POST", f"jobs/{job}:delete")


def test_a_frequent_job_shows_holidays(visitor: Visitor, shop: Shop, name: str) -> None:
    days = [from_now(days=ahead)[:10] for ahead in (2, 300)]
    shop.call("PUT", f"calendars/{name}", dates=days)
    job = shop.job(name, cron={"expression": "*/5 * * * *", "calendars": [{"calendar": name}]})
    visitor.open(shop.url, f"jobs/{job}")
    notes = visitor.card("Coming ticks").get_by_role("listitem")
    expect(notes).to_have_text([re.compile(f"leaves out 288 ticks .*{day}") for day in days])
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


def test_a_number_is_offered_only_as_an_id(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "mail.send", payload={"order": 47114711})
    visitor.expected_statuses.add(404)
    offer = visitor.main.get_by_role("link", name="with the id")
    for view, known in (("jobs", job), ("runs", shop.run_of(job, "SUCCEEDED"))):
        visitor.open(shop.url, f"{view}?q={known}")
        expect(offer).to_have_attribute("href", f"#/{view}/{known}")
        with visitor.page.expect_response(re.compile(r"/api/\w+/47114711\b")):
            visitor.open(shop.url, f"{view}?q=47114711")
        expect(visitor.row(name)).to_have_count(1)
        expect(offer).to_have_count(0)


def test_run_times_after_a_backfill(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "images.resize", cron_expr=f"0 {quiet_hour()} * * *", payload=0.5)
    shop.call("POST", f"jobs/{job}:trigger", payload=0.01)
    shop.run_of(job, "SUCCEEDED")
    shop.call("POST", "backfills", job_id=job, start=from_now(days=-2), end=from_now(days=-1))
    until(lambda: len(shop.get(f"jobs/{job}/executions?statuses=SUCCEEDED")["items"]) == 2, "the backfill has run")
    backfilled, triggered = shop.get(f"jobs/{job}/executions")["items"]
    visitor.open(shop.url, f"jobs/{job}")
    script = """async (runs) => {
        const {duration, moment, ms} = await import("/dashboard/lib/time.js");
        return runs.map((run) => `${moment(run.start_time)}: ${duration(ms(run.end_time) - ms(run.start_time))}`);
    }"""
    bars = visitor.card("Run times").locator("title")
    expect(bars).to_have_text(visitor.page.evaluate(script, [triggered, backfilled]))
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


@pytest.mark.parametrize("fault", ["frozen", "down"])
def test_the_only_node_stops_responding(visitor: Visitor, shop: Shop, fault: str) -> None:
    page, held = visitor.page, list[Route]()
    page.clock.install()
    visitor.open(shop.url, "workers")
    visitor.sees("1 of 1 node connected", within=visitor.status_line)
    page.route("**/api/**", (lambda route: held.append(route)) if fault == "frozen" else (lambda route: route.abort()))
    if fault == "frozen":
        until(lambda: page.evaluate("1") and any("/whoami" in one.request.url for one in held), "the page polls")
        page.clock.run_for(3_000)
    # After a request's timeout, the page would say "No node responds" for a frozen node too.
    visitor.sees("Node 1 does not respond" if fault == "frozen" else "No node responds")
    visitor.sees("no contact", within=visitor.status_line)
    expect(visitor.status_line).not_to_contain_text("connected")
    for route in held:
        route.continue_()
    page.unroute_all()
    visitor.sees("1 of 1 node connected", within=visitor.status_line)
