"""An open page shows other people's changes within two seconds by its own clock, and costs little meanwhile."""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, empty_shop, from_now
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("screen", ["desktop"])]

PROMISED_MS = 2_000
STEP_MS = 100
# Counts the requests in flight, each until its body has been read.
_WATCH_REQUESTS = """{
    const real = fetch;
    Object.assign(window, {unanswered: 0, asked: []});
    window.fetch = async (url, options) => {
        unanswered++;
        asked.push(new URL(url).pathname);
        try {
            const response = await real(url, options);
            const text = await response.text();
            return Object.assign(response, {text: async () => text});
        } finally {
            unanswered--;
        }
    };
}"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """A cluster in which nothing happens but a test's changes."""
    with empty_shop(tmp_path_factory.mktemp("quiet") / "cluster") as shop:
        yield shop


@pytest.fixture(scope="module")
def working_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """A cluster that is never idle: its worker runs a job every second."""
    with empty_shop(tmp_path_factory.mktemp("working") / "cluster") as shop:
        shop.start_worker("worker-1")
        shop.run_of(shop.job("heartbeat", interval={"every": "1s"}), "SUCCEEDED")
        yield shop


@pytest.fixture(params=["shop", "working_shop"])
def any_shop(request: pytest.FixtureRequest) -> Shop:
    return request.getfixturevalue(request.param)


def open_with_stopped_clock(visitor: Visitor, shop: Shop, view: str) -> None:
    visitor.page.clock.install()
    visitor.page.add_init_script(_WATCH_REQUESTS)
    visitor.open(shop.url, view)
    visitor.sees("1 of 1 node connected", within=visitor.status_line)
    expect(visitor.page.locator(".loading")).to_have_count(0)
    visitor.page.clock.pause_at(datetime.now(UTC) + timedelta(hours=1))
    let_pass(visitor, PROMISED_MS)


def let_pass(visitor: Visitor, length_ms: int) -> None:
    """Advances the page's clock. Requests take no time by that clock, however slow the machine is."""
    for _ in range(length_ms // STEP_MS):
        visitor.page.clock.run_for(STEP_MS)
        until(lambda: not visitor.page.evaluate("unanswered"), "the page has its responses", every_s=0.005)


CHANGES: dict[str, Callable[[Shop, str], object]] = {
    "jobs": lambda shop, name: shop.job(name, run_at=from_now(days=9)),
    "workflows": lambda shop, name: shop.workflow(name, {"only": []}),
    "calendars": lambda shop, name: shop.call("PUT", f"calendars/{name}", dates=["2040-01-01"]),
    "limits": lambda shop, name: shop.call("PUT", f"limits/TENANT/{name}", concurrency=1),
    "alerts": lambda shop, name: shop.call("PUT", f"alert-rules/{name}", kind="DEAD_LETTER"),
}


@pytest.mark.parametrize("view", CHANGES)
def test_a_change_appears_within_two_seconds(visitor: Visitor, any_shop: Shop, view: str) -> None:
    open_with_stopped_clock(visitor, any_shop, view)
    for name in (f"first-of-{view}", f"second-of-{view}"):
        CHANGES[view](any_shop, name)
        let_pass(visitor, PROMISED_MS)
        assert name in visitor.main.inner_text()


def test_the_result_of_a_bulk_cancel_appears_within_two_seconds(visitor: Visitor, any_shop: Shop) -> None:
    shop = any_shop
    for number in range(5):
        shop.job(f"doomed-{number}", "doomed", run_at=from_now(days=9))
    open_with_stopped_clock(visitor, shop, "jobs?handler=doomed")
    bulk = shop.call("POST", "bulk-actions", kind="CANCEL_JOBS", jobs={"namespace": "*", "handler": "doomed"})["id"]
    until(lambda: shop.get(f"bulk-actions/{bulk}")["end_time"], "the bulk action has ended")
    let_pass(visitor, PROMISED_MS)
    assert visitor.row("Cancelled").count() == 5


def test_a_page_asks_only_for_the_index_until_something_changes(visitor: Visitor, shop: Shop) -> None:
    open_with_stopped_clock(visitor, shop, "")
    visitor.page.evaluate("asked.length = 0")
    let_pass(visitor, 8_000)
    asked = [path for path in visitor.page.evaluate("asked") if path != "/api/whoami"]
    assert asked.count("/api/health") <= 1
    assert asked.count("/api/load") <= 1


def test_a_change_does_not_repeat_a_costly_read(visitor: Visitor, shop: Shop) -> None:
    open_with_stopped_clock(visitor, shop, "calendars")
    assert "/api/clock-changes" in visitor.page.evaluate("asked.splice(0)")
    CHANGES["calendars"](shop, "cheap")
    let_pass(visitor, PROMISED_MS)
    assert "cheap" in visitor.main.inner_text()
    assert "/api/clock-changes" not in visitor.page.evaluate("asked")


@pytest.mark.parametrize(
    "view", ["hosts", "changes", "jobs", "runs", "failures", "tasks", "queues", "workflows", "calendars"]
)
def test_a_filter_sends_no_request_for_each_keystroke(visitor: Visitor, shop: Shop, view: str) -> None:
    visitor.expected_statuses |= {400, 404}
    open_with_stopped_clock(visitor, shop, view)
    fields = visitor.main.locator("input").all()
    assert fields
    for field in fields:
        visitor.page.evaluate("asked.length = 0")
        field.press_sequentially("abc")
        # The first character in a search box also asks whether it is the id of a Celery task.
        assert len(asked := visitor.page.evaluate("asked")) <= 1, asked
        field.clear()


def test_a_failed_workflow_stays_failed_while_its_next_run_waits(visitor: Visitor, working_shop: Shop) -> None:
    shop = working_shop
    shop.workflow("export", {"only": []}, failing="only")
    shop.call("POST", "workflows/export:trigger")
    until(lambda: [run for run in shop.get("workflows/export/runs")["items"] if run["end_time"]], "the run has failed")
    shop.call("POST", "queues/default:pause")
    try:
        shop.call("POST", "workflows/export:trigger")
        until(lambda: not shop.get("workflows/export/runs")["items"][0]["end_time"], "the next run has begun")
        visitor.open(shop.url, "workflows")
        visitor.sees("1 failed", within=visitor.row("export"))
    finally:
        shop.call("POST", "queues/default:resume")


def test_the_notes_on_coming_ticks_follow_the_calendar(visitor: Visitor, shop: Shop) -> None:
    shop.call("PUT", "calendars/holidays", dates=[from_now(days=days)[:10] for days in range(2, 16, 2)])
    cron = {"expression": "0 9 * * *", "time_zone": "Europe/Berlin", "calendars": [{"calendar": "holidays"}]}
    visitor.open(shop.url, f"jobs/{shop.job('payday', cron=cron)}")
    card = visitor.card("Coming ticks")
    visitor.sees(from_now(days=2)[:10], "And 2 more exceptions", "Clock change", within=card)
    last = card.get_by_text(from_now(days=14)[:10])
    expect(last).to_be_hidden()
    card.get_by_text("And 2 more exceptions").click()
    expect(last).to_be_visible()
    days = [from_now(days=days)[:10] for days in range(40, 48, 2)]
    shop.call("PUT", "calendars/holidays", dates=days)
    expect(card.get_by_role("listitem").filter(has_text="Exception")).to_contain_text(days)
    expect(card).not_to_contain_text("more exception")
    expect(card).not_to_contain_text(from_now(days=2)[:10])
