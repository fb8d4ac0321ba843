"""Every page shows the cluster's data, fits the screen and passes the accessibility checks of axe."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, empty_shop, from_now
from tests.dashboard.visitor import Visitor

pytestmark = pytest.mark.cluster

VIEWS = {
    "": ["No worker serves the queue exports", "mail.send", "with a peak of", "ConnectionRefusedError", "worker-1"],
    "failures": ["the mail relay turned away message 70416", "5 dead letters"],
    "tasks": ["billing.invoice", "accurate to 10%"],
    "tasks/mail.send": ["Run time", "Mean wait"],
    "alerts": ["tax-export", "stuck-exports"],
    "jobs?handler=billing.invoice": ["nightly-invoices", "At 02:30 every day, with exceptions"],
    "jobs/nightly-invoices": [
        "Your time (Asia/Tokyo)",
        "Clock change",
        "deploy (stated)",
        "wholesale",
        "priority",
        "The latest run took",
    ],
    "runs?status=dead_letter&q=receipt": ["receipt-70412", "turned away message 70412"],
    "workflows": ["warehouse", "1 failed"],
    "workflows/warehouse": ["Upstream failed", "column return_reason is missing"],
    "calendars": ["bank-holidays", "America/New_York", "30 2 * * *"],
    "queues": ["exports", "No worker"],
    "queues/exports": ["No worker serves this queue", "1 execution"],
    "queues/mail": ["Retrying", "Scheduled", "attempts failed since", "The latest mean"],
    "workers": ["worker-1", "19 handlers"],
    "limits": ["1 of 1, full", "50/s"],
    "nodes": ["Leader", "Serving", "The state takes"],
    "changes?action=job.pause": ["weekly-digest", "Waiting for the new template"],
}


@pytest.mark.parametrize("screen", ["desktop", "phone"])
def test_every_page(visitor: Visitor, shop: Shop) -> None:
    for view, texts in VIEWS.items():
        visitor.open(shop.url, view)
        visitor.sees(*texts)
        visitor.check_accessibility()


@pytest.mark.parametrize("screen", ["desktop"])
def test_the_overview_leads_to_the_failing_step(visitor: Visitor, shop: Shop) -> None:
    visitor.open(shop.url)
    # The step has a row in the table of causes, or else a line below it, but never both.
    problem = visitor.card("Problems").locator("tr, li", has_text="warehouse / clean-returns")
    expect(problem).to_have_count(1)
    visitor.sees("column return_reason is missing", within=problem)
    problem.get_by_role("link").first.click()
    visitor.sees("Dead letter", within=visitor.heading)


@pytest.mark.parametrize("screen", ["desktop"])
def test_the_overview_leads_to_the_waiting_retry_of_a_celery_task(visitor: Visitor, tmp_path: Path) -> None:
    with empty_shop(tmp_path / "cluster") as shop:
        shop.job("first", "cards.charge", payload=2)
        retry = shop.job("retry", "cards.charge", run_at=from_now(minutes=10))
        shop.start_worker("cards", queues=("default",))
        shop.run_of("1", "FAILED")
        visitor.open(shop.url)
        problems = visitor.card("Problems")
        visitor.sees("the bank is down", "all retrying", within=problems)
        link = problems.get_by_role("link", name="is the retry of a task that has failed")
        expect(link).to_have_attribute("href", re.compile(f"jobs/{retry}$"))
        visitor.leave()


def test_a_job_shows_the_settings_that_the_node_lists(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.job(name, run_at=from_now(days=9), tenant="20s", run_timeout="420s")
    visitor.open(shop.url, f"jobs/{name}")
    visitor.sees("Run timeout", "7m", "Tenant", "20s", within=visitor.card("Settings"))


def test_a_job_says_why_it_did_not_run(visitor: Visitor, shop: Shop, name: str) -> None:
    visitor.open(shop.url, "jobs/search-index")
    occurrences = visitor.card("Occurrences")
    occurrences.get_by_role("link", name="Skipped. The previous run had not finished").last.focus()
    visitor.sees("The previous run had not finished", within=occurrences)

    holiday = f"{datetime.now(UTC) + timedelta(days=3):%F}"
    shop.call("PUT", f"calendars/{name}", dates=[holiday])
    job = shop.job(name, cron={"expression": "0 9 * * *", "calendars": [{"calendar": name}]})
    visitor.open(shop.url, f"jobs/{job}")
    occurrences.get_by_label("Explain a day").fill(holiday)
    visitor.sees(re.compile(f"calendar .?{name}", re.IGNORECASE), within=occurrences)
    # The URL contains the selected day, so a reload shows the same explanation.
    visitor.page.reload()
    visitor.sees(re.compile(f"calendar .?{name}", re.IGNORECASE), within=occurrences)


@pytest.mark.parametrize("screen", ["phone"])
def test_user_data_is_escaped_and_wrapped(visitor: Visitor, shop: Shop) -> None:
    text = "<img src=x><b>bold</b>&amp;" + "W" * 120
    run = shop.dead_letter(text, text)
    job = shop.get(f"executions/{run}")["job_id"]
    for view in (f"runs/{run}", f"jobs/{job}", "jobs?q=%3Cimg", "failures?q=%3Cimg"):
        visitor.open(shop.url, view)
        visitor.sees("<b>bold</b>")
        expect(visitor.main.locator("img, b")).to_have_count(0)
        visitor.check_accessibility()
    refusal = visitor.page.evaluate("try { document.body.innerHTML = 'x' } catch (error) { error.message }")
    assert "TrustedHTML" in refusal
    visitor.errors[:] = [error for error in visitor.errors if "TrustedHTML" not in error]
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


@pytest.mark.parametrize("screen", ["desktop"])
def test_the_keyboard_reaches_search_ribbon_and_graph(visitor: Visitor, shop: Shop) -> None:
    keys = visitor.page.keyboard
    visitor.open(shop.url, "workflows/warehouse")
    nodes = visitor.main.get_by_role("option")
    nodes.first.focus()
    keys.press("End")
    visitor.sees("forecast", "refund-rate", within=visitor.card("Step publish"))

    keys.type("/NIGHTLY-inv")
    expect(visitor.row("")).to_have_count(1)
    visitor.main.get_by_role("link", name="nightly-invoices").press("Enter")
    expect(visitor.main).to_be_focused()
    visitor.sees("Done", within=visitor.card("Backfills"))
    cells = visitor.main.get_by_role("toolbar").get_by_role("link")
    cells.nth(1).press("ArrowLeft")
    expect(cells.first).to_be_focused()

    edit = visitor.main.get_by_role("button", name="Edit")
    edit.press("Enter")
    expect(visitor.dialog.get_by_label("Cron expression")).to_be_focused()
    keys.press("Escape")
    expect(edit).to_be_focused()


@pytest.mark.parametrize("screen", ["desktop"])
def test_a_list_refreshes_and_keeps_focus_and_selection(visitor: Visitor, shop: Shop, name: str) -> None:
    jobs = [{"name": f"{name}-{number:02}", "handler": "idle", "run_at": from_now(days=9)} for number in range(50)]
    shop.call("POST", "jobs:batch-create", jobs=jobs)
    visitor.open(shop.url, f"jobs?q={name}&order=NEWEST")
    link = visitor.main.get_by_role("link", name=f"{name}-49")
    link.focus()
    link.select_text()
    shop.job(f"{name}-new", run_at=from_now(days=9))
    visitor.sees(f"{name}-new")
    expect(link).to_be_focused()
    assert visitor.page.evaluate("getSelection().toString()") == f"{name}-49"
    visitor.main.get_by_role("link", name="Next page").click()
    expect(visitor.row("")).to_have_text([re.compile(f"{name}-00")])
    visitor.main.get_by_label("Namespace").focus()
    visitor.page.keyboard.type("default")
    expect(visitor.main.get_by_label("Namespace")).to_have_value("default")


@pytest.mark.parametrize("screen", ["desktop"])
def test_the_overview_estimates_the_end_of_a_backlog(visitor: Visitor, shop: Shop) -> None:
    shop.call("PUT", "limits/QUEUE/images", rate_per_s=5)
    shop.call("POST", "jobs:batch-create", jobs=[{"handler": "images.resize", "queue": "images", "delay": "0s"}] * 900)
    visitor.open(shop.url)
    visitor.sees(re.compile(r"Draining at [\d.]+/s, empty in about \d"), within=visitor.card("Backlog"))
    shop.call("POST", "bulk-actions", kind="DELETE_JOBS", jobs={"namespace": "*", "queue": "images"})
