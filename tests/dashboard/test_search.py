"""The search box finds a job by what its sender knows, and lists show the job's key and arguments."""

import json
from pathlib import Path

import pytest
from playwright.sync_api import Route, expect

from raftsched.client import SyncClient
from raftsched.client.types.key_values import KeyWrite
from tests.dashboard.shop import Shop, empty_shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster


def send(shop: Shop, handler: str, payload: object, **settings: object) -> str:
    return shop.call("POST", "jobs", handler=handler, payload=payload, **{"delay": "0s"} | settings)["job_id"]


def test_a_sent_task_is_found_by_name_argument_or_key(visitor: Visitor, shop: Shop, name: str) -> None:
    jobs = [send(shop, f"{name}.ship", {"order": f"{name}-{order}"}, key=f"{name}/{order}") for order in (10, 11)]
    for job in jobs:
        shop.run_of(job, "PENDING")
    box, rows = visitor.main.get_by_role("searchbox"), visitor.row("")
    for view in ("runs", "jobs"):
        visitor.open(shop.url, view)
        expect(box).to_have_attribute("placeholder", "Task, name, argument or key")
        for text, orders in ((f"order={name}-10", [10]), (f"{name}.SHIP", [11, 10]), (f"{name}/11", [11])):
            box.fill(text)
            expect(rows.locator(".arguments")).to_have_text([f'key {name}/{n}{{"order":"{name}-{n}"}}' for n in orders])
    visitor.press("Delete")
    visitor.sees("argument or key contains", f"{name}/11", "Found 1 job", within=visitor.dialog)
    visitor.confirm("Delete them")
    record = visitor.card("Bulk actions").get_by_role("listitem").first
    visitor.sees("Delete jobs: 1 of 1", "argument or key contains: (hidden)", within=record)
    assert [job["job_id"] for job in shop.get(f"jobs?handler={name}.ship")["items"]] == jobs[:1]
    visitor.leave()
    shop.call("POST", f"jobs/{jobs[0]}:delete")


def test_a_celery_id_shows_the_newest_job_and_the_state(visitor: Visitor, shop: Shop, name: str) -> None:
    task_id = f"<b>{name}</b> 1"
    jobs = [send(shop, "charge", {"id": task_id}, labels={"celery.id": task_id}, delay="86400s") for _ in range(2)]
    stored = {"status": "RETRY", "result": {"exc_type": "Declined", "exc_message": ["<i>no</i>\u202e"]}}
    with SyncClient([shop.cluster.addresses[1]]) as client:
        key = f"celery/result/celery-task-meta-{task_id}"
        client.write_keys([KeyWrite.put(key, b"=" + json.dumps(stored).encode(), keep=600)])
    state = rf"The Celery task {task_id} has the state RETRY: Declined: <i>no</i>\u202e."
    box, explanation = visitor.main.get_by_role("searchbox"), visitor.main.locator(".explanation")
    visitor.open(shop.url, "jobs")
    box.fill(task_id)
    visitor.sees(f"Job {jobs[1]} is not due", state, within=explanation)
    visitor.check_accessibility()
    # The page may ask for the explanation of a job that has just been deleted.
    visitor.expected_statuses.add(404)
    for job in jobs:
        shop.call("POST", f"jobs/{job}:delete")
    for view in ("jobs", "runs"):
        visitor.open(shop.url, view)
        box.fill(task_id)
        expect(explanation).to_have_text(state)
        box.fill(task_id[:-1])
        expect(explanation).to_have_count(0)


def test_a_part_shows_its_different_matches_and_an_argument_is_exact(visitor: Visitor, shop: Shop, name: str) -> None:
    jobs = [send(shop, f"{name}.ship", {name: order}, delay="86400s") for order in (4711, 47110)]
    visitor.open(shop.url, f"jobs?q={name}%3D4711")
    visitor.press("Delete")
    visitor.sees("Found 2 jobs", f"{name}=47110", within=visitor.dialog)
    expect(visitor.dialog.get_by_role("button", name="Delete them")).to_be_disabled()
    visitor.dialog.get_by_label("type 2 to take them all").fill("2")
    expect(visitor.dialog.get_by_role("button", name="Delete them")).to_be_enabled()
    visitor.check_accessibility()
    visitor.dialog.get_by_role("button", name="Close").click()
    visitor.main.get_by_label("Argument", exact=True).fill(f"{name}=4711")
    visitor.page.keyboard.press("Enter")
    expect(visitor.row("")).to_have_count(1)
    visitor.press("Delete")
    visitor.sees("Argument is exactly", "Found 1 job", within=visitor.dialog)
    visitor.confirm("Delete them")
    until(lambda: [job["job_id"] for job in shop.get(f"jobs?handler={name}.ship")["items"]] == jobs[1:])
    visitor.leave()
    shop.call("POST", f"jobs/{jobs[1]}:delete")


def test_arguments_and_keys_stay_harmless_text(visitor: Visitor, shop: Shop, name: str) -> None:
    payload = {"note": f"<b>{name}</b>\u202e\x1b", "bounce": "mailbox unknown", "rest": "W" * 500}
    job = send(shop, "mail.send", payload, key="<i>\u202e" + "K" * 190, max_attempts=1)
    shop.run_of(job, "DEAD_LETTER")
    for view in (f"jobs?q={name}", f"jobs/{job}", f"failures?job={name}"):
        visitor.open(shop.url, view)
        visitor.sees(rf"<b>{name}</b>\u202e", r"key <i>\u202eKKK", within=visitor.main.locator(".arguments"))
        expect(visitor.main.locator("b, i")).to_have_count(0)
        assert not {"\u202e", "\x1b"} & set(visitor.main.inner_text())
        visitor.check_accessibility()
    visitor.main.get_by_role("link", name="All executions").click()
    expect(visitor.main.get_by_role("searchbox")).to_have_value(name)
    visitor.sees(f"<b>{name}</b>", within=visitor.row("mailbox unknown"))
    visitor.open(shop.url, "failures?job=ConnectionRefusedError:+mailbox+unknown")
    visitor.main.get_by_role("link", name="Search in errors instead").click()
    visitor.sees("1 dead letter")
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


@pytest.mark.parametrize("screen", ["phone"])
def test_a_long_search_is_stopped_continued_and_abandoned(visitor: Visitor, tmp_path: Path) -> None:
    page, held = visitor.page, list[Route]()

    def later_page() -> Route:
        until(lambda: page.evaluate("1") and held, "the next page of the search is requested")
        return held.pop()

    with empty_shop(tmp_path / "cluster") as shop:
        later = {"delay": "86400s"}
        send(shop, "ship", "the older needle", **later)
        # One page of a search cannot read all of these.
        for _ in range(9):
            send(shop, "ship", "x" * 4_000_000, **later)
        send(shop, "ship", "the newer needle", **later)
        page.route("**/api/jobs?*cursor=*", lambda route: held.append(route))
        visitor.open(shop.url, "jobs?q=needle")
        visitor.sees("the newer needle", "Searching…")
        expect(visitor.main.get_by_role("progressbar")).to_be_visible()
        visitor.check_accessibility()
        stopped_at = later_page().request.url
        with page.expect_event("requestfailed", lambda request: request.url == stopped_at):
            visitor.press("Stop")
        visitor.sees("the newer needle", "Stopped")

        visitor.press("Continue")
        assert later_page().request.url == stopped_at
        with page.expect_event("requestfailed", lambda request: request.url == stopped_at):
            visitor.main.get_by_role("searchbox").fill("er needle")
        later_page()
        visitor.press("Stop")
        page.route("**/api/jobs?*cursor=*", lambda route: route.continue_())
        visitor.press("Continue")
        expect(visitor.row("").locator(".arguments")).to_have_text(['"the newer needle"', '"the older needle"'])
        expect(visitor.main.get_by_role("progressbar")).to_have_count(0)
        page.close()
