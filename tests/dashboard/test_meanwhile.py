"""A dialog does what its user has confirmed, whatever happens while it loads or is open."""

import pytest
from playwright.sync_api import Route, expect

from tests.dashboard.shop import Shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster


def finish_action(shop: Shop) -> None:
    until(lambda: shop.get("bulk-actions")["items"][0]["status"] == "DONE", "the action has ended")


def test_discard_spares_later_dead_letters(visitor: Visitor, shop: Shop, name: str) -> None:
    counted = shop.dead_letter(f"{name}-0", f"{name}: bounced")
    shop.call("POST", "queues/mail:pause")
    job = shop.job(f"{name}-1", "mail.send", queue="mail", payload={"bounce": f"{name}: bounced"}, max_attempts=1)
    shop.run_of(job, "PENDING")
    visitor.open(shop.url, f"failures?q={name}")
    visitor.press("Discard all")
    visitor.sees("Found 1 dead letter", within=visitor.dialog)
    shop.call("POST", "queues/mail:resume")
    runs = [counted, shop.run_of(job, "DEAD_LETTER")]
    visitor.confirm("Discard them")
    finish_action(shop)
    assert [shop.get(f"executions/{run}")["discarded"] for run in runs] == [True, False]
    shop.call("POST", "dead-letter:discard", execution_ids=runs[1:])


@pytest.mark.parametrize(
    ("verb", "change", "status", "undo", "after"),
    [
        ("Resume", "pause", "PAUSED", "resume", "SCHEDULED"),
        ("Pause", "resume", "SCHEDULED", "pause", "PAUSED"),
        ("Cancel", "pause", "PAUSED", "resume", "CANCELLED"),
    ],
)
def test_an_action_spares_a_job_that_begins_to_match(
    visitor: Visitor, shop: Shop, name: str, verb: str, change: str, status: str, undo: str, after: str
) -> None:
    name += f"-{verb.lower()}"
    jobs = [shop.job(f"{name}-{number}", labels={"set": name}, run_at=from_now(days=9)) for number in range(2)]
    shop.call("POST", f"jobs/{jobs[0]}:{undo}")
    shop.call("POST", f"jobs/{jobs[1]}:{change}")
    visitor.open(shop.url, f"jobs?status={status}&label=set%3D{name}")
    visitor.press(verb)
    visitor.sees("Found 1 ", "All namespaces", within=visitor.dialog)
    shop.call("POST", f"jobs/{jobs[0]}:{change}")
    visitor.confirm(f"{verb} them")
    finish_action(shop)
    assert [shop.get(f"jobs/{job}")["status"] for job in jobs] == [status, after]


def test_cancel_takes_an_execution_that_has_tried_again(visitor: Visitor, shop: Shop, name: str) -> None:
    retry = {"initial_backoff": "3600s"}
    job = shop.job(name, "mail.send", queue="mail", payload={"bounce": name}, max_attempts=3, retry=retry)
    run = shop.run_of(job, "FAILED")
    visitor.open(shop.url, f"runs?q={name}&status=retrying")
    visitor.press("Cancel all that match")
    visitor.sees("Found 1 unfinished execution", within=visitor.dialog)
    shop.call("POST", f"executions/{run}:retry")
    until(lambda: [*map(shop.get(f"executions/{run}").get, ("attempt", "status"))] == [2, "FAILED"], "it fails again")
    visitor.confirm("Cancel them")
    finish_action(shop)
    assert shop.get(f"executions/{run}")["status"] == "CANCELLED"


def test_days_that_equal_another_calendars_stay(visitor: Visitor, shop: Shop, name: str) -> None:
    days = ["2040-01-01", "2040-01-06", "2040-12-25"]
    shop.call("PUT", f"calendars/{name}", dates=days[::2])
    visitor.open(shop.url, "calendars")
    visitor.press("Add a calendar")
    visitor.fill("Name", name)
    visitor.fill("Days", "\n".join(days))
    visitor.fill("Name", f"{name}-by")
    visitor.confirm("Save")
    assert shop.get(f"calendars/{name}-by")["dates"] == days

    visitor.press("Add a calendar")
    visitor.fill("Name", name)
    expect(visitor.dialog.get_by_label("Days")).to_have_value("\n".join(days[::2]))
    visitor.fill("Days", "\n".join([*days[::2], "2040-07-14"]))
    shop.call("PUT", f"calendars/{name}-by", dates=days[1:2])
    for ending in ("-b", "-by"):
        visitor.fill("Name", name + ending)
    visitor.press("Save", visitor.dialog)
    visitor.sees("Nothing was saved", within=visitor.dialog)
    visitor.confirm("Save")
    assert shop.get(f"calendars/{name}-by")["dates"] == ["2040-01-06", "2040-07-14"]


def test_an_undone_edit_reverts_nothing(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", path := f"limits/QUEUE/{name}", concurrency=4, rate_per_s=2)
    visitor.open(shop.url, "limits")
    visitor.press(f"Edit the limit on {name}")
    for label, value in [
        ("Executions per second", "3"),
        ("Executions per second", "2"),
        ("Concurrent executions", "5"),
    ]:
        visitor.fill(label, value)
    shop.call("PUT", path, concurrency=4, rate_per_s=9)
    visitor.press("Save", visitor.dialog)
    visitor.sees("Nothing was saved", within=visitor.dialog)
    visitor.confirm("Save")

    visitor.press("Set a limit")
    for label, value in [("Executions per second", "3"), ("Executions per second", ""), ("Name", name)]:
        visitor.fill(label, value)
    expect(visitor.dialog.get_by_label("Executions per second")).to_have_value("9")
    expect(visitor.dialog.get_by_label("Concurrent executions")).to_have_value("5")


def test_an_editor_opens_before_it_loads(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"limits/QUEUE/{name}", concurrency=4)
    held = list[Route]()
    visitor.page.route("**/api/limits?*linearizable*", lambda route: held.append(route))
    visitor.open(shop.url, "limits")
    visitor.press(f"Edit the limit on {name}")
    visitor.sees("Loading", within=visitor.dialog)
    visitor.page.keyboard.press("Space")
    expect(visitor.dialog.get_by_role("button", name="Save")).to_be_disabled()
    until(lambda: visitor.page.evaluate("1") and held, "the limits are requested")
    held[0].continue_()
    expect(visitor.dialog.get_by_label("Concurrent executions")).to_have_value("4")
    expect(visitor.dialog.get_by_label("Concurrent executions")).to_be_focused()


def test_a_reason_is_typed_during_loading(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, run_at=from_now(days=9))
    held = list[Route]()
    visitor.page.route(
        f"**/api/jobs/{job}?*linearizable*", lambda route: route.continue_() if held else held.append(route)
    )
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Pause")
    visitor.page.keyboard.type("db ma")
    until(lambda: visitor.page.evaluate("1") and held, "the job is requested")
    held[0].continue_()
    visitor.page.keyboard.type("intenance")
    visitor.confirm("Pause")
    assert shop.get(f"jobs/{job}")["pause_note"] == "db maintenance"


def test_a_refusal_ends_with_its_cause(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"calendars/{name}", dates=["2040-01-01"])
    job = shop.job(name, cron={"expression": f"0 {quiet_hour()} * * *", "calendars": [{"calendar": name}]})
    visitor.expected_statuses |= {409}
    visitor.open(shop.url, "calendars")
    visitor.press(f"Delete {name}")
    visitor.press("Yes, delete", visitor.dialog)
    visitor.sees("The calendar is used", within=visitor.dialog)
    shop.call("DELETE", f"jobs/{job}")
    visitor.confirm("Yes, delete")
    assert name not in [one["name"] for one in shop.get("calendars")["items"]]


def test_input_equal_to_another_limit_stays(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.call("PUT", f"limits/QUEUE/{name}", concurrency=3, rate_per_s=2)
    visitor.open(shop.url, "limits")
    visitor.press("Set a limit")
    visitor.fill("Name", name)
    visitor.fill("Concurrent executions", "3")
    visitor.dialog.get_by_label("Applies to").select_option("Tenant")
    visitor.confirm("Save")
    saved = [one for one in shop.get("limits")["items"] if (one["scope"], one["name"]) == ("TENANT", name)]
    assert [(one["concurrency"], one["rate_per_s"]) for one in saved] == [(3, 0)]
