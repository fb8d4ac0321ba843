"""The dashboard's buttons and dialogs change a real cluster, on a desktop and on a phone."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, empty_shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster

# A JavaScript number cannot represent this value exactly.
LARGE = 2**63 + 1
# These tests check the dialogs and the page of an execution in the desktop's layout and its light theme.
mainly_on_a_desktop = pytest.mark.parametrize("screen", ["desktop", pytest.param("phone", marks=pytest.mark.soak)])


@mainly_on_a_desktop
def test_a_dead_letter_is_found_replayed_and_triggered_again(visitor: Visitor, shop: Shop, name: str) -> None:
    run = shop.dead_letter(name, f"no mailbox for {name}", order=LARGE)
    visitor.open(shop.url)
    visitor.navigate("Failures")
    visitor.main.get_by_role("link", name=f"Latest: {name}").click()
    first, second = shop.get(f"executions/{run}")["attempts"]
    visitor.sees(f"no mailbox for {name}", "worker-1", first["token"], second["token"], within=visitor.card("Attempts"))
    visitor.check_accessibility()

    expect(visitor.main.get_by_role("button", name="Continue from its progress")).to_have_count(0)
    visitor.press("Replay")
    visitor.sees("Started byReplay")
    replay = shop.get(f"executions/{run}")["replayed_as"]
    visitor.press(f"Discard execution {replay}")
    visitor.confirm("Yes, discard")
    assert shop.get(f"executions/{replay}")["discarded"]

    visitor.press("Run again")
    offered = visitor.dialog.get_by_label("Payload").input_value()
    visitor.fill("Payload", "{broken")
    visitor.press("Run now", visitor.dialog)
    visitor.sees("not valid JSON", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.fill("Payload", offered.replace("bounce", "note"))
    visitor.confirm("Run now")
    visitor.sees(f'"order": {LARGE}', within=visitor.card("Result"))
    visitor.sees("this execution only", within=visitor.card("Payload"))


def test_a_dead_letter_is_replayed_from_its_progress(visitor: Visitor, shop: Shop, name: str) -> None:
    run = shop.run_of(shop.job(name, handler="stock.import", max_attempts=1), "DEAD_LETTER")
    visitor.open(shop.url, f"runs/{run}")
    # A plain replay starts from the beginning, and so fails again.
    visitor.press("Replay")
    visitor.sees("Started byReplay")
    visitor.press("Continue from its progress")
    visitor.sees('"resumed_at": 60', within=visitor.card("Result"))


def test_an_execution_shows_its_output_and_is_retried_now(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, handler="stock.import", retry={"max_attempts": 2, "initial_backoff": "1h"})
    run = shop.run_of(job, "FAILED")
    visitor.open(shop.url, f"runs/{run}")
    visitor.sees("<b>row 60</b> is broken", within=visitor.card("Output"))
    visitor.sees("60 of 120", "50 %", "<i>importing</i>", within=visitor.card("Progress"))
    visitor.sees("Retry now")
    visitor.check_accessibility()

    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Run now")
    visitor.sees(f"Execution {run} is waiting for its retry", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.press("Retry now", visitor.dialog)
    visitor.sees('"resumed_at": 60', within=visitor.card("Result"))
    assert len(shop.get(f"jobs/{job}/executions")["items"]) == 1


def test_a_dead_letter_does_not_count_as_unfinished(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, handler="stock.import", cron_expr=f"15 {quiet_hour()} * * *", max_attempts=1)
    shop.call("POST", f"jobs/{job}:trigger")
    dead_letter = shop.run_of(job, "DEAD_LETTER")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Run now")
    expect(visitor.dialog.get_by_role("button", name="Run now")).to_be_enabled()
    expect(visitor.dialog).not_to_contain_text("has not finished")
    shop.call("POST", "dead-letter:discard", execution_ids=[dead_letter])


def test_a_completed_job_is_paused_and_cancelled_for_its_queued_run(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, queue=name, interval={"every": "1s"}, overlap="QUEUE", max_runs=2)
    until(lambda: shop.get(f"jobs/{job}")["status"] == "COMPLETED", "the job has had its two ticks")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Pause")
    visitor.confirm("Pause")
    assert shop.get(f"jobs/{job}")["pause_time"]
    visitor.press("Resume")
    visitor.sees("Pause", within=visitor.heading)
    visitor.press(f"Cancel {name}")
    visitor.confirm("Yes, cancel")
    visitor.sees("Cancelled", within=visitor.heading)


def test_a_job_is_run_paused_backfilled_and_deleted(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, queue=name, cron_expr=f"0 {quiet_hour()} * * *")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Run now")
    visitor.confirm("Run now")
    visitor.sees(re.compile("no worker serves", re.IGNORECASE))
    visitor.press(f"Cancel execution {shop.run_of(job, 'PENDING')}")
    visitor.confirm("Yes, cancel")
    visitor.sees("Cancelled", within=visitor.heading)

    visitor.page.go_back()
    visitor.press("Pause")
    visitor.fill("Reason", "stocktaking")
    visitor.confirm("Pause")
    assert shop.get(f"jobs/{job}")["pause_note"] == "stocktaking"
    visitor.sees("dashboard (stated)", "stocktaking", within=visitor.card("Audit"))
    visitor.sees("Paused", within=visitor.heading)
    visitor.press("Resume")
    visitor.sees("Scheduled", within=visitor.heading)

    visitor.press("Backfill")
    visitor.fill("Seconds between runs", "3600")
    visitor.sees("7 ticks will run", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.confirm("Start backfill")
    visitor.card("Backfills").get_by_role("button", name="Stop").click()
    visitor.sees("Cancelled", "of 7 fired", within=visitor.card("Backfills"))

    visitor.press(f"Cancel {name}")
    visitor.confirm("Yes, cancel")
    visitor.sees("Cancelled", within=visitor.heading)
    visitor.expected_statuses.add(404)
    visitor.press(f"Delete {name}")
    visitor.confirm("Yes, delete")
    expect(visitor.page).to_have_title("Jobs · raftsched")
    assert shop.get(f"jobs?name_contains={name}")["items"] == []


def test_an_edit_is_previewed_and_rejected_after_concurrent_change(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, cron={"expression": "0 9 * * *", "time_zone": "Europe/Berlin"}, payload={"order": LARGE})
    visitor.expected_statuses |= {400, 409, 412, 422}
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Edit")
    visitor.fill("Cron expression", "61 2 * * *")
    visitor.sees("61", within=visitor.dialog.locator(".notice"))
    visitor.fill("Cron expression", "30 2 * * *")
    before, after = (visitor.dialog.get_by_role("list", name=side) for side in ("Before", "After"))
    visitor.sees("+ ", "02:30", within=after)
    expect(before.get_by_role("listitem")).to_have_text([re.compile("09:00")] * 20)
    visitor.sees("Clock change", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.fill("Attempts", "7")
    visitor.fill("Payload", f"[{LARGE}]")
    visitor.dialog.get_by_label("If runs overlap").select_option("QUEUE")
    visitor.confirm("Save")
    saved = shop.get(f"jobs/{job}")
    assert [saved[key] for key in ("cron_expr", "max_attempts", "payload", "overlap")] == [
        "30 2 * * *",
        7,
        [LARGE],
        "QUEUE",
    ]

    visitor.sees("At 02:30 every day", within=visitor.heading)
    visitor.press("Edit")
    visitor.fill("Priority", "1")
    shop.call("PATCH", f"jobs/{job}", priority=9)
    visitor.press("Save", visitor.dialog)
    visitor.sees("changed", within=visitor.dialog.get_by_role("alert"))
    assert shop.get(f"jobs/{job}")["priority"] == 9

    once = shop.job(f"{name}-once", run_at=from_now(days=2))
    day = from_now(days=5)[:10]
    visitor.open(shop.url, f"jobs/{once}")
    visitor.press("Edit")
    visitor.fill("Runs at (Asia/Tokyo)", f"{day}T12:00")
    visitor.confirm("Save")
    assert shop.get(f"jobs/{once}")["next_run_at"] == f"{day}T03:00:00Z"


@mainly_on_a_desktop
def test_bulk_actions_count_first_and_affect_only_matching_jobs(visitor: Visitor, shop: Shop, name: str) -> None:
    for number in range(3):
        job = shop.job(f"{name}-{number}", queue=name, cron_expr=f"0 {quiet_hour()} * * *")
        shop.call("POST", f"jobs/{job}:trigger")
    visitor.open(shop.url, f"runs?status=waiting&queue={name}")
    visitor.press("Cancel all that match")
    visitor.sees("Found 3 unfinished executions", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.confirm("Cancel them")
    visitor.sees("No executions found")

    visitor.navigate("Jobs")
    visitor.main.get_by_role("searchbox").fill(name)
    expect(visitor.row("")).to_have_count(3)
    for verb, statuses in {"Pause": ["PAUSED"], "Resume": ["SCHEDULED"], "Cancel": ["CANCELLED"], "Delete": []}.items():
        visitor.press(verb)
        visitor.sees("Found 3 ", f"{name}-2", within=visitor.dialog)
        if verb in ("Cancel", "Delete"):
            visitor.dialog.get_by_label("type 3 to take them all").fill("3")
        visitor.confirm(f"{verb} them")
        visitor.sees(f"{verb} jobs: 3 of 3", within=visitor.card("Bulk actions").get_by_role("listitem").first)
        assert [job["status"] for job in shop.get(f"jobs?name_contains={name}")["items"]] == statuses * 3
    assert shop.get("jobs/refresh-prices")["status"] == "SCHEDULED"


def test_failures_are_replayed_and_discarded_by_cause(visitor: Visitor, shop: Shop, name: str) -> None:
    full = [shop.dead_letter(f"{name}-{number}", f"{name}: mailbox {number} is full") for number in (11, 12)]
    other = shop.dead_letter(name, f"{name}: unknown domain")
    visitor.open(shop.url, f"failures?q={name}")
    for cause, verb, found in (("is full", "Replay", "2 dead letters"), ("unknown domain", "Discard", "1 dead letter")):
        visitor.main.get_by_role("article").filter(has_text=cause).get_by_text(verb, exact=True).click()
        visitor.sees(f"Found {found}", within=visitor.dialog)
        if verb == "Replay":
            visitor.dialog.get_by_label("How to replay").select_option(label="Continue from the last progress")
        visitor.confirm(f"{verb} them")
    until(lambda: all(shop.get(f"executions/{run}")["replayed_as"] for run in full), "both are replayed")
    until(lambda: shop.get(f"executions/{other}")["discarded"], "the other is discarded")
    assert [one["keep_progress"] for one in shop.get("bulk-actions")["items"][:2]] == [False, True]
    until(lambda: len(shop.get(f"dead-letter?name_contains={name}")["items"]) == 2, "the replays have failed too")
    visitor.press("Discard all")
    visitor.confirm("Discard them")
    visitor.sees("No failure matches")


def test_replay_all_applies_only_to_the_search_results(visitor: Visitor, shop: Shop, name: str) -> None:
    found = [shop.dead_letter(f"{name}-{cause}", f"{name}: mailbox {cause}") for cause in ("full", "locked")]
    other = shop.dead_letter(name, f"{name}: unknown domain")
    visitor.open(shop.url, f"failures?q={name}:+mailbox")
    visitor.press("Replay all")
    visitor.sees("Found 2 dead letters", within=visitor.dialog)
    visitor.confirm("Replay them")
    until(lambda: shop.get("bulk-actions")["items"][0]["status"] == "DONE", "the replay has ended")
    assert all(shop.get(f"executions/{run}")["replayed_as"] for run in found)
    assert not shop.get(f"executions/{other}")["replayed_as"]


@pytest.mark.parametrize("screen", ["phone"])
def test_a_running_bulk_action_is_stopped(visitor: Visitor, tmp_path: Path) -> None:
    with empty_shop(tmp_path / "cluster") as shop:
        shop.start_worker("worker-1", "--concurrency=200")
        shop.call("PUT", "limits/HANDLER/mail.send", ignore_streaks=True)
        failing = {"handler": "mail.send", "payload": {"bounce": "no relay"}, "max_attempts": 1, "delay": "0s"}
        shop.call("POST", "jobs:batch-create", jobs=[failing] * 1_500)
        until(lambda: shop.get("status")["dead_letters"] == 1_500, "all have failed", 120, every_s=0.3)
        # While the queue has a backlog, a bulk replay is throttled to 100 dead letters per second. The handler
        # search.reindex never returns, so the backlog stays, and the replay would take 15 s.
        shop.call("POST", "jobs:batch-create", jobs=[{"handler": "search.reindex", "delay": "0s"}] * 3_000)
        until(lambda: shop.get("queues/default")["ready"] >= 2_500, "the backlog has formed", 60)

        visitor.open(shop.url, "failures")
        visitor.press("Replay all")
        visitor.sees("Found 1,500 dead letters", "the whole cluster", within=visitor.dialog)
        visitor.confirm("Replay them")
        visitor.press("Stop bulk action 1")
        visitor.sees("Cancelled", within=visitor.card("Bulk actions"))
        assert shop.get("status")["dead_letters"] == 1_500 - shop.get("bulk-actions/1")["changed"] > 0
        visitor.page.close()


def test_the_step_finder_cycles_through_matching_steps(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.workflow(name, {"fetch": [], **{f"shard-{number}": ["fetch"] for number in range(30, 0, -1)}})
    visitor.open(shop.url, f"workflows/{name}")
    graph = visitor.card("Graph")
    finder = graph.get_by_label("Find a step")
    finder.fill("SHARD-3")
    for node, position in (("shard-3", 1), ("shard-30", 2), ("shard-3", 1)):
        expect(graph.get_by_role("status")).to_have_text(f"{position} of 2")
        graph.evaluate("card => card.scrollIntoView()")
        expect(graph.get_by_role("option", name=f"{node}:", selected=True)).to_be_in_viewport()
        finder.press("Enter")
    visitor.card("Step shard-30").get_by_role("link", name="fetch").click()
    expect(visitor.card("Step fetch")).to_be_visible()
    finder.fill("no such node")
    visitor.sees("0 steps found", within=graph)
    visitor.check_accessibility()


@pytest.mark.parametrize("screen", ["desktop", "phone"])
def test_a_workflow_is_run_paused_and_cancelled(visitor: Visitor, shop: Shop, name: str, screen: str) -> None:
    shop.workflow(name, {"fetch": [], "store": ["fetch"]})
    visitor.open(shop.url, f"workflows/{name}")
    succeeded = visitor.card("Runs").get_by_role("link", name="2 succeeded")
    for runs in (1, 2):
        visitor.press("Run now")
        visitor.confirm("Run now")
        expect(succeeded).to_have_count(runs)
    visitor.main.get_by_role("option", name="store: Succeeded").click()
    node = next(node for node in shop.get(f"workflows/{name}/run")["nodes"] if node["name"] == "store")
    newer, older = shop.get(f"jobs/{node['job_id']}/executions")["items"]
    visitor.sees(f"Execution {newer['execution_id']}", within=visitor.card("Step store"))
    # On a phone, the graph is scaled to fit the screen by default.
    offered, other = ("Actual size", "Fit to screen") if screen == "phone" else ("Fit to screen", "Actual size")
    visitor.press(offered)
    visitor.sees(other)
    succeeded.first.click()
    visitor.sees(f"Execution {older['execution_id']}", within=visitor.card("Step store"))

    visitor.press("Pause")
    visitor.confirm("Pause")
    visitor.press("Resume")
    visitor.sees("Scheduled", within=visitor.heading)
    visitor.press(f"Cancel {name}")
    visitor.confirm("Yes, cancel")
    visitor.sees("Cancelled", within=visitor.heading)


def test_a_completed_workflow_is_paused_and_cancelled_for_its_backfill(visitor: Visitor, shop: Shop, name: str) -> None:
    job = {"handler": "warehouse.step", "interval": {"every": "1s"}, "max_runs": 1}
    shop.call("POST", "workflows:ensure", name=name, nodes=[{"name": "fetch", "job": job}])
    until(lambda: shop.get(f"workflows/{name}/run")["workflow"]["status"] == "COMPLETED", "the only run has ended")
    root = shop.get(f"workflows/{name}/run")["nodes"][0]["job_id"]
    shop.call("POST", "backfills", job_id=root, start=from_now(minutes=-2), end=from_now(minutes=-1), interval="3600s")
    visitor.open(shop.url, f"workflows/{name}")
    visitor.press("Pause")
    visitor.confirm("Pause")
    assert shop.get(f"jobs/{root}")["pause_time"]
    visitor.press("Resume")
    visitor.sees("Pause", within=visitor.heading)
    visitor.press(f"Cancel {name}")
    visitor.confirm("Yes, cancel")
    visitor.sees("Cancelled", within=visitor.heading)


def test_pause_and_cancel_are_offered_after_a_step_is_cancelled(visitor: Visitor, shop: Shop, name: str) -> None:
    later = {"handler": "warehouse.step", "delay": "3600s"}
    nodes = [{"name": "fetch", "job": later}, {"name": "load", "job": {"handler": "x"}, "depends_on": ["fetch"]}]
    shop.call("POST", "workflows:ensure", name=name, nodes=nodes)
    shop.call("DELETE", f"jobs/{shop.get(f'workflows/{name}/run')['nodes'][0]['job_id']}")
    assert shop.get(f"workflows/{name}/run")["workflow"]["status"] == "CANCELLED"
    visitor.open(shop.url, f"workflows/{name}")
    visitor.press("Pause")
    visitor.confirm("Pause")
    visitor.press("Resume")
    visitor.press(f"Cancel {name}")
    visitor.confirm("Yes, cancel")
    until(lambda: shop.get(f"workflows/{name}/run")["nodes"][1]["status"] == "CANCELLED", "the step is cancelled")


def test_changes_of_queues_limits_and_calendars(visitor: Visitor, shop: Shop, name: str) -> None:
    visitor.open(shop.url, "limits")
    visitor.press("Set a limit")
    visitor.fill("Name", name)
    visitor.fill("Concurrent executions", "4")
    visitor.check_accessibility()
    visitor.confirm("Save")
    visitor.press(f"Edit the limit on {name}")
    visitor.fill("Executions per second", "2.5")
    visitor.confirm("Save")
    visitor.sees("0 of 4", "2.5/s", within=visitor.row(name))

    visitor.navigate("Queues")
    visitor.press(f"Pause {name}")
    visitor.confirm("Pause")
    assert shop.get(f"queues/{name}")["pause"]
    visitor.press(f"Resume {name}")
    expect(visitor.row(name)).not_to_contain_text("Paused")
    visitor.page.go_back()
    visitor.press(f"Delete the limit on {name}")
    visitor.confirm("Yes, delete")
    expect(visitor.row(name)).to_have_count(0)

    visitor.navigate("Calendars")
    visitor.press("Add a calendar")
    visitor.fill("Name", name)
    visitor.fill("Days", "2040-12-25")
    visitor.confirm("Save")
    visitor.press(f"Edit {name}")
    visitor.fill("Days", "2040-12-25\n2040-12-26")
    visitor.confirm("Save")
    visitor.sees("Tue 25 Dec 2040 · Wed 26 Dec 2040", within=visitor.row(name))
    visitor.press(f"Delete {name}")
    visitor.confirm("Yes, delete")
    expect(visitor.row(name)).to_have_count(0)


def test_a_tree_is_followed_to_a_child_that_needs_a_signal(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    parent = shop.job(name, "orders.fulfil")
    run = shop.run_of(parent, "SNOOZED")
    visitor.open(shop.url, f"jobs/{parent}")
    visitor.sees("2 of 3 ended; 1 failed", "column weight is missing", within=visitor.card("Children"))
    expect(visitor.main.get_by_role("button", name="Retry now")).to_have_count(0)
    visitor.check_accessibility()
    visitor.main.get_by_role("link", name="All children").click()
    expect(visitor.main.get_by_role("button", name=f"Parent: {parent}")).to_be_visible()
    expect(visitor.main.locator("tbody tr")).to_have_count(3)
    visitor.main.get_by_role("link", name="orders.approve").click()
    visitor.press("Send signal")
    visitor.fill("Value", f'{{"order": {LARGE}}}')
    visitor.confirm("Send")
    visitor.main.get_by_role("link", name=f"Child of job {parent}").click()
    visitor.sees("3 of 3 ended; 1 failed", within=visitor.card("Steps"))
    shop.run_of(parent, "SUCCEEDED")
    _, failed, approved = shop.get(f"executions/{run}/children?with_results=true")["items"]
    assert approved["result"] == {"order": LARGE}
    shop.call("POST", "dead-letter:discard", execution_ids=[failed["execution_id"]])


def test_a_job_with_a_key_shows_its_sends(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    send = {"handler": "unserved", "key": name}
    job = shop.call("POST", "jobs", **send, delay="0s")["job_id"]
    shop.run_of(job, "PENDING")
    shop.call("POST", "jobs", **send, delay="3600s")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.sees(name, "2 sends", within=visitor.card("Settings"))
    expect(visitor.main.get_by_role("button", name="Run now")).to_have_count(0)
    visitor.open(shop.url, f"runs/{shop.run_of(job, 'SNOOZED')}")
    expect(visitor.card("Details")).to_be_visible()
    expect(visitor.main.get_by_role("button", name="Retry now")).to_have_count(0)
    shop.call("POST", "jobs:cancel-by-key", **send)
