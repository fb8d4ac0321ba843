"""A bulk action takes every filter that the screen shows, however the filter was entered and the button pressed."""

import re

import pytest
from playwright.sync_api import Route, expect

from tests.dashboard.shop import Shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster

on_a_desktop = pytest.mark.parametrize("screen", ["desktop"])
# The API refuses a name or an argument that is only half typed.
HALF_TYPED = {400, 404}


def add_jobs(shop: Shop, name: str) -> None:
    """Adds three jobs to the default namespace and two to staging, all with the argument `name`=pro."""
    for number, namespace in enumerate(["default"] * 3 + ["staging"] * 2):
        shop.job(f"{name}-{number}", namespace=namespace, run_at=from_now(days=9), payload={name: "pro"})


@pytest.mark.parametrize(
    ("screen", "way"), [("desktop", "mouse"), ("desktop", "enter"), ("desktop", "keys"), ("phone", "touch")]
)
def test_cancel_takes_the_namespace_that_was_just_typed(visitor: Visitor, shop: Shop, name: str, way: str) -> None:
    name = f"{name}-{way}"
    add_jobs(shop, name)
    visitor.expected_statuses |= HALF_TYPED
    visitor.open(shop.url, f"jobs?argument={name}%3Dpro")
    expect(visitor.row("")).to_have_count(5)
    cancel = visitor.heading.get_by_role("button", name="Cancel")
    visitor.type("Namespace", " default ")
    if way == "enter":
        visitor.page.keyboard.press("Enter")
    if way == "keys":
        cancel.press("Enter")
    elif way == "touch":
        cancel.tap()
    else:
        cancel.click(delay=80)
    visitor.sees("Namespacedefault", "Found 3 jobs", within=visitor.dialog)
    expect(visitor.row("")).to_have_count(3)
    visitor.confirm("Cancel them")
    until(lambda: shop.get("bulk-actions")["items"][0]["status"] == "DONE", "the action has ended")
    jobs = shop.get(f"jobs?name_contains={name}")["items"]
    assert [job["status"] for job in jobs] == ["CANCELLED"] * 3 + ["SCHEDULED"] * 2


@on_a_desktop
def test_a_click_in_the_same_frame_takes_each_kind_of_filter(visitor: Visitor, shop: Shop, name: str) -> None:
    add_jobs(shop, name)
    change_and_click = """(control, value) => {
        control.value = value;
        control.dispatchEvent(new Event("input", {bubbles: true}));
        [...document.querySelectorAll(".heading button")].find((one) => one.textContent === "Delete")?.click();
    }"""
    for label, value, found in (("Search: ", f"{name}-4", 1), ("Status", "PAUSED", 0), ("Namespace", "staging", 2)):
        visitor.open(shop.url, f"jobs?argument={name}%3Dpro")
        expect(visitor.row("")).to_have_count(5)
        visitor.main.get_by_role("search").get_by_label(label).evaluate(change_and_click, value)
        visitor.sees(f"Found {found} job", within=visitor.dialog)
        visitor.confirm("Close")


def test_failures_take_an_argument_without_enter(visitor: Visitor, shop: Shop, name: str) -> None:
    runs = [shop.dead_letter(f"{name}-{n}", f"{name}: bounced", n=n) for n in (38, 39, 390)]
    visitor.expected_statuses |= HALF_TYPED
    for button in (visitor.main.get_by_role("article").get_by_text("Replay"), visitor.main.get_by_text("Discard all")):
        visitor.page.keyboard.press("Escape")
        visitor.open(shop.url, f"failures?q={name}")
        visitor.sees("3 dead letters")
        visitor.type("Argument", "n=39")
        button.click(delay=80)
        visitor.sees("n=39", "Found 1 dead letter", within=visitor.dialog)
    visitor.confirm("Discard them")
    until(lambda: shop.get("bulk-actions")["items"][0]["status"] == "DONE", "the action has ended")
    assert [shop.get(f"executions/{run}")["discarded"] for run in runs] == [False, True, False]
    shop.call("POST", "dead-letter:discard", execution_ids=runs[::2])


@on_a_desktop
def test_executions_take_a_handler_without_enter(visitor: Visitor, shop: Shop, name: str) -> None:
    for number, handler in enumerate(("fax", "fax", "telex")):
        job = shop.job(f"{name}-{number}", handler, queue=name, cron_expr=f"0 {quiet_hour()} * * *")
        shop.call("POST", f"jobs/{job}:trigger")
    visitor.expected_statuses |= HALF_TYPED
    visitor.open(shop.url, f"runs?status=waiting&queue={name}")
    expect(visitor.row("")).to_have_count(3)
    visitor.type("Handler", "fax")
    visitor.press("Cancel all that match")
    visitor.sees("Found 2 unfinished executions", within=visitor.dialog)
    visitor.confirm("Close")
    shop.call("POST", "bulk-actions", kind="CANCEL_EXECUTIONS", executions={"namespace": "*", "queue": name})


@on_a_desktop
def test_nothing_is_confirmed_over_an_outdated_list(visitor: Visitor, shop: Shop, name: str) -> None:
    add_jobs(shop, name)
    visitor.expected_statuses |= HALF_TYPED
    visitor.open(shop.url, f"jobs?argument={name}%3Dpro&namespace=staging")
    expect(visitor.row("")).to_have_count(2)
    held = list[Route]()
    visitor.page.route("**/api/jobs?*", lambda route: held.append(route))
    visitor.type("Namespace", "")
    visitor.press("Delete")
    delete = visitor.dialog.get_by_role("button", name="Delete them")
    visitor.sees("Counting… 5 jobs", within=visitor.dialog)
    expect(delete).to_be_disabled()
    expect(visitor.main.locator(".table")).to_have_css("opacity", "0.45")
    until(lambda: visitor.page.evaluate("1") and held, "the list is requested")
    held[-1].continue_()
    expect(delete).to_be_enabled()
    assert visitor.row("").count() == 5
    visitor.page.unroute_all(behavior="ignoreErrors")
    visitor.confirm("Close")

    visitor.type("Argument", name)
    visitor.press("Delete")
    visitor.sees(f"Exactly: '{name}' has no value", within=visitor.dialog)
    expect(delete).to_be_disabled()


@on_a_desktop
def test_fields_follow_links_and_the_history(visitor: Visitor, shop: Shop, name: str) -> None:
    add_jobs(shop, name)
    visitor.expected_statuses |= HALF_TYPED
    namespace, status = (visitor.main.get_by_label(label, exact=True) for label in ("Namespace", "Status"))
    visitor.open(shop.url, f"jobs?q={name}")
    status.select_option("PAUSED")
    visitor.type("Namespace", "staging")
    visitor.main.get_by_role("link", name="Clear the filters").click()
    for control in (namespace, status, visitor.main.get_by_role("searchbox")):
        expect(control).to_have_value("")

    visitor.press("Pause")
    visitor.sees("No filter is set", within=visitor.dialog)
    visitor.page.go_back()
    expect(visitor.dialog).to_be_hidden()
    expect(namespace).to_have_value("staging")
    expect(status).to_have_value("PAUSED")
    status.select_option("")
    visitor.press("Pause")
    visitor.sees("Found 2 jobs", within=visitor.dialog)
    visitor.page.go_forward()
    expect(visitor.dialog).to_be_hidden()
    expect(namespace).to_have_value("")


@on_a_desktop
def test_spaces_are_dropped_around_a_name_but_not_inside(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.workflow(name, {"only": []})
    visitor.open(shop.url, "workflows")
    visitor.type("Search by name", "a b")
    visitor.page.keyboard.press("Backspace")
    visitor.page.keyboard.press("c")
    expect(visitor.page).to_have_url(re.compile(r"q=a\+c$"))
    visitor.main.get_by_label("Search by name").fill(f" {name}\u00a0")
    expect(visitor.row("")).to_have_text([re.compile(name)])


@on_a_desktop
def test_a_space_at_the_end_of_an_error_counts(visitor: Visitor, shop: Shop, name: str) -> None:
    for number in (1, 12):
        shop.dead_letter(f"{name}-{number}", f"{name}: shard {number} is down")
    visitor.open(shop.url, "failures")
    visitor.type("Error contains", f"{name}: shard 1 ")
    visitor.press("Discard all")
    visitor.sees("Found 1 ", within=visitor.dialog)


@pytest.mark.parametrize("screen", ["phone"])
def test_a_group_has_large_buttons_and_keeps_the_error_filter(visitor: Visitor, shop: Shop, name: str) -> None:
    runs = [shop.dead_letter(f"{name}-{number}", f"{name}: mailbox {number} is full") for number in (11, 12)]
    visitor.open(shop.url, f"failures?q={name}:+mailbox+12")
    group = visitor.main.get_by_role("article")
    replay, discard = (group.get_by_text(verb, exact=True).bounding_box() for verb in ("Replay", "Discard"))
    assert replay
    assert discard
    assert min(replay["height"], discard["height"]) >= 44
    assert discard["x"] - replay["x"] - replay["width"] >= 16
    group.get_by_role("link", name="All executions").click()
    visitor.sees(f"Error contains: {name}: mailbox 12")
    expect(visitor.row("")).to_have_text([re.compile(f"{name}-12")])
    visitor.check_accessibility()
    shop.call("POST", "dead-letter:discard", execution_ids=runs)


@pytest.mark.parametrize(("view", "label"), [("jobs", "Argument"), ("hosts", "Label")])
def test_half_a_pair_is_an_error_only_without_the_focus(visitor: Visitor, shop: Shop, view: str, label: str) -> None:
    visitor.expected_statuses |= HALF_TYPED
    visitor.open(shop.url, view)
    visitor.type(label, "order")
    visitor.sees("Type a name and a value")
    error = visitor.main.locator(".notice.warn")
    expect(error).to_have_count(0)
    visitor.page.keyboard.press("Tab")
    expect(error).to_have_count(1)


@on_a_desktop
def test_a_filter_works_while_the_url_is_throttled(visitor: Visitor, shop: Shop, name: str) -> None:
    add_jobs(shop, name)
    visitor.expected_statuses |= HALF_TYPED
    visitor.open(shop.url, f"jobs?argument={name}%3Dpro")
    # Playwright turns off Chromium's throttle, which ignores the call in the same way.
    visitor.page.evaluate("() => { history.replaceState = () => {}; }")
    visitor.type("Namespace", "staging")
    visitor.press("Delete")
    visitor.sees("Namespacestaging", "Found 2 jobs", within=visitor.dialog)
    visitor.page.evaluate("delete history.replaceState")
    visitor.confirm("Close")
    expect(visitor.page).to_have_url(re.compile("namespace=staging"))
