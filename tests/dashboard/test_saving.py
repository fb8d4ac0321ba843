"""A dialog never saves over what its user has not seen, and says what a change will do."""

import re
from typing import Any

import pytest
from playwright.sync_api import Route, expect

from tests.dashboard.shop import Shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor

pytestmark = pytest.mark.cluster

WINDOW = {"start": "2040-03-01T00:00:00Z", "end": "2040-03-02T00:00:00Z"}


def limits(shop: Shop, name: str) -> list[tuple[Any, ...]]:
    settings = ("name", "concurrency", "rate_per_s", "burst", "circuit_breaker")
    return [tuple(one[key] for key in settings) for one in shop.get("limits")["items"] if name in one["name"]]


def save_in_vain(visitor: Visitor, *texts: str, verb: str = "Save") -> None:
    visitor.press(verb, visitor.dialog)
    visitor.sees("Nothing was saved", *texts, within=visitor.dialog)


def test_set_a_limit_shows_the_one_that_exists(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"limits/QUEUE/{name}", rate_per_s=2.5, burst=5, circuit_breaker=True)
    visitor.open(shop.url, "limits")
    visitor.press("Set a limit")
    rate = visitor.dialog.get_by_label("Executions per second")
    visitor.fill("Concurrent executions", "3")
    visitor.dialog.get_by_label("Name").press_sequentially(f" {name}")
    expect(rate).to_have_value("2.5")
    visitor.sees("This limit exists already", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.page.keyboard.press("2")
    expect(rate).to_have_value("")
    visitor.page.keyboard.press("Backspace")
    visitor.page.keyboard.press("Enter")
    expect(visitor.dialog).to_be_hidden()
    assert limits(shop, name) == [(name, 3, 2.5, 5, True)]

    visitor.press("Set a limit")
    visitor.dialog.get_by_label("Applies to").select_option("Tenant")
    visitor.fill("Name", "  ")
    expect(visitor.dialog.locator("input:invalid")).to_have_count(1)
    visitor.fill("Name", f"{name} inc ")
    visitor.fill("Concurrent executions", "1")
    visitor.confirm("Save")
    assert limits(shop, f"{name} inc") == [(f"{name} inc", 1, 0, 0, False)]


def test_a_tenant_follows_the_default_where_the_user_types_nothing(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", default := "limits/TENANT/*", concurrency=500, rate_per_s=200, weight=3)
    try:
        visitor.open(shop.url, "limits")
        visitor.press("Set a limit")
        rate = visitor.dialog.get_by_label("Executions per second")
        expect(rate).to_have_attribute("placeholder", "No limit")
        visitor.dialog.get_by_label("Applies to").select_option("Tenant")
        visitor.fill("Name", name)
        expect(rate).to_have_attribute("placeholder", "As the default limit: 200")
        visitor.sees("weight of 3 applies only to tenants without a limit", within=visitor.dialog)
        visitor.fill("Concurrent executions", "2")
        visitor.confirm("Save")
        assert limits(shop, name) == [(name, 2, 0, 0, False)]
    finally:
        shop.call("DELETE", default)


@pytest.mark.parametrize(("burst", "then"), [(0, 1), (30, 30)])
def test_a_burst_follows_the_rate_unless_it_was_chosen(
    visitor: Visitor, shop: Shop, name: str, burst: int, then: int
) -> None:
    name = f"{name}-{burst}"
    shop.call("PUT", f"limits/QUEUE/{name}", rate_per_s=100, burst=burst)
    visitor.open(shop.url, "limits")
    visitor.press(f"Edit the limit on {name}")
    visitor.fill("Executions per second", "1")
    visitor.confirm("Save")
    assert limits(shop, name) == [(name, 0, 1, then, False)]


def test_a_change_right_after_the_click_is_a_conflict(visitor: Visitor, shop: Shop, name: str) -> None:
    def overtake(path: str, **theirs: Any) -> None:
        def change_first(route: Route) -> None:
            shop.call("PUT", path, **theirs)
            route.continue_()

        visitor.page.route(f"**/api/{path}", change_first, times=1)

    visitor.expected_statuses.add(412)
    visitor.open(shop.url, "limits")
    visitor.press("Set a limit")
    visitor.fill("Name", name)
    visitor.fill("Concurrent executions", "3")
    overtake(f"limits/QUEUE/{name}", rate_per_s=4)
    save_in_vain(visitor, "Executions per second4")
    visitor.confirm("Save")
    assert limits(shop, name) == [(name, 3, 4, 4, False)]

    shop.call("PUT", path := f"calendars/{name}", dates=["2040-01-01"])
    visitor.open(shop.url, "calendars")
    visitor.press(f"Edit {name}")
    visitor.fill("Days", "2040-01-01 2040-05-05")
    overtake(path, dates=["2040-01-01", "2040-06-06"])
    save_in_vain(visitor, "Added 2040-06-06.")
    visitor.confirm("Save")
    assert shop.get(path)["dates"] == ["2040-01-01", "2040-05-05", "2040-06-06"]


def test_a_calendar_that_was_deleted_meanwhile_is_saved_whole(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", path := f"calendars/{name}", dates=["2040-01-01"], windows=[WINDOW])
    visitor.open(shop.url, "calendars")
    visitor.press(f"Edit {name}")
    visitor.fill("Days", "2040-01-01 2040-05-05")
    shop.call("DELETE", path)
    save_in_vain(visitor, "has been deleted", "Thu 1 Mar 2040, 09:00")
    visitor.confirm("Save")
    assert (shop.get(path)["dates"], shop.get(path)["windows"]) == (["2040-01-01", "2040-05-05"], [WINDOW])


def test_days_take_ranges(visitor: Visitor, shop: Shop, name: str) -> None:
    visitor.open(shop.url, "calendars")
    visitor.press("Add a calendar")
    visitor.fill("Name", name)
    for wrong in ("2040-12-26/2040-12-24", "2041-02-27/2041-02-30", "2040-01-01/2060-01-01"):
        visitor.fill("Days", wrong)
        visitor.press("Save", visitor.dialog)
        visitor.sees(f"Days: {wrong} is not a range", within=visitor.dialog)
    visitor.fill("Days", "2040-02-28/2040-03-01\n2040-05-05\n2040-12-31 to 2041-01-01")
    visitor.confirm("Save")
    days = ["2040-02-28", "2040-02-29", "2040-03-01", "2040-05-05", "2040-12-31", "2041-01-01"]
    assert shop.get(f"calendars/{name}")["dates"] == days


def test_two_users_set_one_limit(visitor: Visitor, colleague: Visitor, shop: Shop, name: str) -> None:
    for user, concurrency in ((visitor, "3"), (colleague, "7")):
        user.open(shop.url, "limits")
        user.press("Set a limit")
        user.fill("Name", name)
        user.fill("Concurrent executions", concurrency)
    colleague.fill("Executions per second", "4")
    colleague.confirm("Save")
    save_in_vain(visitor, "Concurrent executions7", "Executions per second4")
    assert limits(shop, name) == [(name, 7, 4, 4, False)]
    visitor.check_accessibility()
    # The second click of a double click, and an Enter key that is held down, confirm nothing.
    submits = visitor.dialog.evaluate("""(dialog) => {
        let submits = 0;
        dialog.addEventListener("submit", () => submits++);
        dialog.querySelector("button.primary").dispatchEvent(new MouseEvent("click", {detail: 2, cancelable: true}));
        const held = new KeyboardEvent("keydown", {key: "Enter", repeat: true, bubbles: true, cancelable: true});
        return submits + dialog.querySelector("input").dispatchEvent(held);
    }""")
    assert submits == 0
    visitor.confirm("Save")
    assert limits(shop, name) == [(name, 3, 4, 4, False)]

    visitor.press(f"Edit the limit on {name}")
    visitor.fill("Burst", "9")
    colleague.press(f"Delete the limit on {name}")
    colleague.confirm("Yes, delete")
    save_in_vain(visitor, "has been deleted")
    assert limits(shop, name) == []
    visitor.confirm("Save")
    assert limits(shop, name) == [(name, 3, 4, 9, False)]


def test_two_users_edit_one_calendar(visitor: Visitor, colleague: Visitor, shop: Shop, name: str) -> None:
    path = f"calendars/{name}"
    shop.call("PUT", path, dates=["2040-01-01", "2040-01-02", "2040-01-03"])
    for user, days in ((visitor, "2040-01-01 2040-01-02 2040-05-05"), (colleague, "2040-01-02 2040-01-03 2040-06-06")):
        user.open(shop.url, "calendars")
        user.press(f"Edit {name}")
        user.fill("Days", days)
    colleague.confirm("Save")
    theirs = shop.call("PUT", path, dates=shop.get(path)["dates"], windows=[WINDOW])["dates"]
    save_in_vain(visitor, "Added 2040-06-06. Removed 2040-01-01.", "Thu 1 Mar 2040, 09:00")
    assert shop.get(path)["dates"] == theirs
    visitor.check_accessibility()
    visitor.confirm("Save")
    saved = shop.get(path)
    assert (saved["dates"], saved["windows"]) == (["2040-01-02", "2040-05-05", "2040-06-06"], [WINDOW])


def test_add_a_calendar_keeps_an_existing_calendar(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"calendars/{name}", namespace="north", dates=["2040-01-01", "2040-01-02"], windows=[WINDOW])
    visitor.open(shop.url, "calendars")
    for typed, dates, windows in (
        (f"{name}-de", ["2040-01-01", "2040-07-07"], []),
        (name, ["2040-01-01", "2040-01-02", "2040-07-07"], [WINDOW]),
    ):
        visitor.type("Namespace", "north")
        visitor.press("Add a calendar")
        visitor.fill("Days", "2040-07-07\n2040-01-01")
        visitor.dialog.get_by_label("Name").press_sequentially(f"{typed} ")
        visitor.confirm("Save")
        saved = shop.get(f"calendars/{typed}?namespace=north")
        assert (saved["dates"], saved["windows"]) == (dates, windows)


@pytest.mark.parametrize("theirs", [None, 7, 1], ids=["unchanged", "changed", "changed-back"])
def test_a_save_whose_response_was_lost_is_stored(visitor: Visitor, shop: Shop, name: str, theirs: int | None) -> None:
    def lose_response(route: Route) -> None:
        route.fetch()
        route.abort()

    name = f"{name}-{theirs}".lower()
    shop.call("PUT", path := f"limits/QUEUE/{name}", concurrency=1)
    visitor.open(shop.url, "limits")
    visitor.press(f"Edit the limit on {name}")
    visitor.fill("Concurrent executions", "2")
    visitor.page.route("**/api/limits/QUEUE/*", lose_response)
    visitor.press("Save", visitor.dialog)
    visitor.sees("No node responds", within=visitor.dialog)
    visitor.page.unroute_all()
    if theirs:
        shop.call("PUT", path, concurrency=theirs)
    if theirs == 7:
        save_in_vain(visitor, "Concurrent executions7")
    visitor.confirm("Save")
    assert limits(shop, name) == [(name, 2, 0, 0, False)]


def test_two_users_edit_and_pause_one_job(visitor: Visitor, colleague: Visitor, shop: Shop, name: str) -> None:
    hour = quiet_hour()
    cron = {"expression": f"0 {hour} * * *", "calendars": [{"calendar": "bank-holidays"}]}
    job = shop.job(name, cron=cron, retry={"initial_backoff": "7s"})
    for user, label, value in ((visitor, "Queue", " mail "), (colleague, "Attempts", "9")):
        user.open(shop.url, f"jobs/{job}")
        user.press("Edit")
        user.fill(label, value)
    colleague.fill("Time zone", "Asia/Kolkata ")
    colleague.sees("Times are in Asia/Kolkata", within=colleague.dialog)
    after = colleague.dialog.get_by_role("list", name="After").get_by_role("listitem")
    expect(after).to_have_text([re.compile(f"{hour:02}:00")] * 20)
    colleague.confirm("Save")
    save_in_vain(visitor, "Time zoneAsia/Kolkata", "Attempts9")
    visitor.confirm("Save")
    saved = shop.get(f"jobs/{job}")
    assert (saved["queue"], saved["max_attempts"], saved["time_zone"]) == ("mail", 9, "Asia/Kolkata")
    assert (saved["cron"]["calendars"][0]["calendar"], saved["retry"]["initial_backoff"]) == ("bank-holidays", "7s")

    for user, reason in ((visitor, "mine"), (colleague, "theirs")):
        user.press("Pause")
        user.fill("Reason", reason)
    colleague.confirm("Pause")
    save_in_vain(visitor, "Reasontheirs", verb="Pause")
    assert shop.get(f"jobs/{job}")["pause_note"] == "theirs"


@pytest.mark.parametrize("kind", ["queues", "workflows"])
def test_a_pause_keeps_a_colleagues_reason(
    visitor: Visitor, colleague: Visitor, shop: Shop, name: str, kind: str
) -> None:
    name = f"{name}-{kind}"
    if kind == "queues":
        shop.job(name, queue=name, run_at=from_now(days=9))
    else:
        shop.workflow(name, {"first": [], "second": ["first"]})
    for user, reason in ((visitor, "mine"), (colleague, "theirs")):
        user.open(shop.url, f"{kind}/{name}")
        user.press("Pause" if kind == "workflows" else f"Pause {name}")
        user.fill("Reason", reason)
    colleague.confirm("Pause")
    save_in_vain(visitor, "Reasontheirs", verb="Pause")
    colleague.page.reload()
    colleague.sees("theirs")
    shop.call("POST", f"{kind}/{name}:resume")


def test_an_error_names_the_label_until_it_is_corrected(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, cron_expr=f"0 {quiet_hour()} * * *")
    visitor.expected_statuses.add(400)
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Edit")
    refusal = visitor.dialog.get_by_role("alert")
    for label, wrong, right in (("Cron expression", "61 * * * *", "1 2 * * *"), ("Time zone", "Mars/Base", "UTC")):
        visitor.fill(label, wrong)
        expect(visitor.dialog.locator(".editor .notice strong")).to_have_text(re.compile(f"^{label}: "))
        visitor.press("Save", visitor.dialog)
        expect(refusal).to_have_text(re.compile(f"^{label}: "))
        visitor.fill(label, right)
        expect(visitor.dialog.locator(".notice")).to_have_count(0)
    visitor.confirm("Close")
    visitor.press("Backfill")
    expect(visitor.dialog.get_by_label("Until")).to_have_accessible_description(re.compile("is excluded"))

    visitor.open(shop.url, "calendars")
    visitor.press("Add a calendar")
    visitor.fill("Name", name)
    visitor.fill("Days", "Christmas")
    visitor.press("Save", visitor.dialog)
    expect(refusal).to_have_text(re.compile("^Days: Christmas is not a day"))


def test_a_calendar_in_use_names_its_job(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"calendars/{name}", dates=["2040-01-01"])
    cron = {"expression": f"0 {quiet_hour()} * * *", "calendars": [{"calendar": name}]}
    shop.call("DELETE", f"jobs/{shop.job(f'{name}-ended', cron=cron)}")
    shop.job(f"{name}-payroll", cron=cron)
    visitor.expected_statuses.add(409)
    visitor.open(shop.url, "calendars")
    visitor.press(f"Delete {name}")
    visitor.press("Yes, delete", visitor.dialog)
    visitor.sees(f"is used by the job {name}-payroll.", within=visitor.dialog)


def test_ending_a_step_names_its_downstreams(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.workflow(name, {"fetch": [], "check": ["fetch"], "load": ["check"], "mail": ["check"]})
    step = next(node for node in shop.get(f"workflows/{name}/run")["nodes"] if node["name"] == "check")
    visitor.open(shop.url, f"jobs/{step['job_id']}")
    for verb in ("Cancel", "Delete"):
        visitor.press(f"{verb} {name} / check")
        visitor.sees(f"step of the workflow {name}", "upstream of load and mail", within=visitor.dialog)
        visitor.confirm("Close")
    visitor.open(shop.url, f"jobs?q={name}+/+check")
    visitor.press("Delete")
    visitor.sees("Found 1 job", "A workflow continues without a step", within=visitor.dialog)


def test_run_now_says_that_a_one_off_runs_twice(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, run_at=from_now(days=1))
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Run now")
    visitor.sees("The job will run twice", within=visitor.dialog)
    visitor.confirm("Run now")
    shop.run_of(job, "SUCCEEDED")
    assert shop.get(f"jobs/{job}")["next_run_at"]
