"""Lists show and search workflow steps, filter recurring jobs, and fit the screen of a phone."""

import re

import pytest
from playwright.sync_api import Route, expect

from tests.dashboard.shop import Shop, from_now
from tests.dashboard.visitor import Visitor

pytestmark = pytest.mark.cluster

STEP = "warehouse / clean-returns"


def test_a_failed_step_is_named_and_links_to_its_workflow_run(visitor: Visitor, shop: Shop) -> None:
    visitor.open(shop.url, "failures?q=return_reason")
    visitor.sees(STEP, "column return_reason is missing")
    visitor.open(shop.url, "jobs?q=clean-returns")
    visitor.sees(STEP)
    visitor.open(shop.url, "runs?q=warehouse&status=dead_letter")
    visitor.main.get_by_role("link", name=STEP).click()
    visitor.sees(STEP, within=visitor.heading)
    visitor.sees(re.compile(r"Execution \d+ of job \d+ \(warehouse"))
    visitor.heading.get_by_role("link", name="graph").click()
    expect(visitor.page).to_have_url(re.compile("tick="))
    visitor.sees("Failed", within=visitor.card("Step clean-returns"))


@pytest.mark.parametrize("screen", ["desktop"])
def test_the_job_list_filters_recurring_jobs(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.job(f"{name}-once", run_at=from_now(days=9))
    shop.job(f"{name}-cron", cron_expr="0 0 29 2 *")
    shop.workflow(name, {"fetch": [], "store": ["fetch"]})
    visitor.open(shop.url, f"jobs?q={name}")
    visitor.sees(f"{name}-once")
    visitor.main.get_by_label("Schedule").select_option("Recurring only")
    expect(visitor.row(f"{name}-once")).to_have_count(0)
    visitor.sees(f"{name}-cron", f"{name} / store")


@pytest.mark.parametrize("screen", ["phone"])
def test_rows_and_graph_fit_a_phone(visitor: Visitor, shop: Shop) -> None:
    for view in ("runs", "jobs", "workflows"):
        visitor.open(shop.url, view)
        expect(visitor.row("").first).to_be_visible()
        assert visitor.row("").evaluate_all("(rows) => Math.max(...rows.map((row) => row.offsetHeight))") < 70, view
    visitor.open(shop.url, "workflows/warehouse")
    graph = visitor.main.locator(".graph")
    assert graph.evaluate("(box) => box.scrollWidth <= box.clientWidth && box.scrollHeight <= box.clientHeight")
    expect(graph.locator("text", has_text="export-customers")).to_be_visible()


@pytest.mark.parametrize("screen", ["desktop"])
def test_cancel_on_a_running_job_offers_to_cancel_the_run(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "search.reindex")
    run = shop.run_of(job, "RUNNING")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press(f"Cancel {name}")
    expect(visitor.dialog.get_by_role("button", name="Yes, cancel")).to_be_disabled()
    visitor.check_accessibility()
    visitor.confirm(f"Cancel execution {run}")
    visitor.sees("Cancelled", within=visitor.heading)


@pytest.mark.parametrize("screen", ["desktop"])
def test_a_page_has_fifty_rows_despite_short_responses(visitor: Visitor, shop: Shop, name: str) -> None:
    def cut_short(route: Route) -> None:
        """Ends each response after 20 rows, as a busy node does when the time for a page is up."""
        route.continue_(url=re.sub(r"(?<=\blimit=)\d+", lambda limit: str(min(int(limit[0]), 20)), route.request.url))

    jobs = [{"name": f"{name}-{number:02}", "handler": "idle", "run_at": from_now(days=9)} for number in range(51)]
    shop.call("POST", "jobs:batch-create", jobs=jobs)
    visitor.page.route("**/api/jobs?*", cut_short)
    visitor.open(shop.url, f"jobs?q={name}")
    visitor.sees(f"{name}-01")
    assert visitor.row("").count() == 50
    shop.job(f"{name}-new", run_at=from_now(days=9))
    visitor.sees(f"{name}-new")
    assert visitor.row("").count() == 50
    visitor.main.get_by_role("link", name="Next page").click()
    expect(visitor.row("")).to_have_text([re.compile(f"{name}-01"), re.compile(f"{name}-00")])
    visitor.page.unroute_all(behavior="ignoreErrors")
    shop.call("POST", "bulk-actions", kind="DELETE_JOBS", jobs={"namespace": "*", "name_contains": name})


def test_an_ejected_worker_is_shown_with_its_handlers(visitor: Visitor, shop: Shop) -> None:
    # A worker that is really broken would fail the jobs of the other tests on this cluster.
    listed = shop.get("workers")
    assert listed["items"][0]["ejected_handlers"] == []
    listed["items"][0]["ejected_handlers"] = ["mail.send"]
    visitor.page.route("**/api/workers?*", lambda route: route.fulfill(json=listed))
    visitor.open(shop.url, "workers")
    visitor.sees("Ejected", within=visitor.row("Gets only probes of mail.send"))
    visitor.press(f"Close circuit of the worker {listed['items'][0]['name']}")
    visitor.sees("No circuit was open.", within=visitor.page.get_by_role("status"))


def test_the_handlers_with_an_open_breaker_are_listed_under_the_wildcard(visitor: Visitor, shop: Shop) -> None:
    limit = {"scope": "HANDLER", "name": "*", "circuit_breaker": True, "open_circuits": 2, "open_handlers": ["fax"]}
    listed = shop.get("limits") | {"items": [limit | {"leased": 0}]}
    visitor.page.route("**/api/limits?*", lambda route: route.fulfill(json=listed))
    visitor.open(shop.url, "limits")
    visitor.press("Close circuit of the handler fax")
    visitor.sees("No circuit was open.", within=visitor.page.get_by_role("status"))
