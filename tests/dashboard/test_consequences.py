"""A dialog says all that its action does, and the page reports what has really happened."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, from_now, quiet_hour
from tests.dashboard.visitor import Visitor
from tests.unit.cli.conftest import CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


def delete(visitor: Visitor, shop: Shop, *jobs: str) -> None:
    visitor.leave()
    for job in jobs:
        shop.call("POST", f"jobs/{job}:delete")


def test_a_new_run_after_a_replay_warns(visitor: Visitor, shop: Shop, name: str, tmp_path: Path) -> None:
    job = shop.job(name, "orders.ship", payload={"label": str(tmp_path / "label")}, max_attempts=1)
    dead = shop.run_of(job, "DEAD_LETTER")
    (tmp_path / "label").touch()
    shop.call("POST", "dead-letter:replay", execution_ids=[dead])
    replay = shop.run_of(job, "SUCCEEDED")
    for view, button, fate in (
        (f"runs/{dead}", "Run again", f"was replayed as execution {replay}, which has succeeded"),
        (f"jobs/{job}", "Run now", f"Execution {replay} has succeeded"),
    ):
        visitor.open(shop.url, view)
        visitor.press(button)
        visitor.sees(fate, "repeats its children and finished steps: reserve and label", within=visitor.dialog)


def test_a_new_run_has_another_tick(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, cron_expr=f"0 {quiet_hour()} * * *")
    shop.call("POST", "backfills", job_id=job, start=from_now(days=-3), end=from_now(days=-2))
    visitor.open(shop.url, f"runs/{shop.run_of(job, 'SUCCEEDED')}")
    tick = visitor.card("Details").locator("time").first.inner_text()
    visitor.press("Run again")
    visitor.sees(f"The new run is for now, not for {tick}", within=visitor.dialog)
    delete(visitor, shop, job)


def test_a_group_with_different_errors(visitor: Visitor, shop: Shop, name: str) -> None:
    keys = ["email", "email", "vat_id"]
    jobs = [shop.job(f"{name}-{at}", "orders.export", payload=key, max_attempts=1) for at, key in enumerate(keys)]
    runs = [shop.run_of(job, "DEAD_LETTER") for job in jobs]
    visitor.open(shop.url, "failures?handler=orders.export&q=KeyError")
    for verb in ("Replay", "Discard"):
        visitor.main.get_by_role("article").get_by_text(verb, exact=True).click()
        visitor.sees("Found 3 dead letters", "Their errors differ", within=visitor.dialog)
        errors = visitor.dialog.get_by_role("list", name="Matches").get_by_role("listitem")
        expect(errors).to_have_text(["KeyError: 'email'2 dead letters", "KeyError: 'vat_id'1 dead letter"])
        visitor.press("Close", visitor.dialog)
    result = CommandLine(shop.cluster.addresses[1]).run("dead-letter", "discard", "--like", runs[0], "--dry-run")
    assert "'vat_id'  (1 dead letter)" in result.stderr
    delete(visitor, shop, *jobs)


def test_every_cancel_names_the_cleanup(visitor: Visitor, shop: Shop, name: str, tmp_path: Path) -> None:
    job = shop.job(name, "orders.purchase", payload=str(repaid := tmp_path / "repaid"))
    run = shop.run_of(job, "SNOOZED")
    for view, button in (
        (f"jobs?q={name}", "Delete"),
        (f"runs?q={name}&status=waiting", "Cancel all that match"),
        (f"jobs/{job}", f"Cancel {name}"),
        (f"jobs/{job}", f"Delete {name}"),
        (f"runs/{run}", f"Cancel execution {run}"),
    ):
        visitor.page.keyboard.press("Escape")
        visitor.open(shop.url, view)
        visitor.press(button)
        visitor.sees(re.compile(r"This starts (cleanups such as )?orders\.repay\."), within=visitor.dialog)
    visitor.check_accessibility()
    visitor.confirm("Yes, cancel")
    until(repaid.exists, "the cleanup has run")


def test_a_run_that_replaces_another(visitor: Visitor, shop: Shop, name: str, tmp_path: Path) -> None:
    settings = {"cron_expr": f"0 {quiet_hour()} * * *", "overlap": "REPLACE", "payload": str(tmp_path / "repaid")}
    job = shop.job(name, "orders.purchase", **settings)
    shop.call("POST", f"jobs/{job}:trigger")
    run = shop.run_of(job, "SNOOZED")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Run now")
    visitor.sees(f"This cancels execution {run}", "This starts orders.repay", within=visitor.dialog)
    visitor.dialog.get_by_label("If an execution is unfinished").select_option("ignore")
    expect(visitor.dialog).not_to_contain_text(re.compile("This cancels|This starts"))
    delete(visitor, shop, job)


def test_somebody_else_replays_first(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.refund")
    shop.call("POST", f"jobs/{job}:signal", signal="amount", value="ten")
    dead = shop.run_of(job, "DEAD_LETTER")
    visitor.open(shop.url, f"runs/{dead}")
    visitor.press("Replay")
    visitor.press("Go back to amount", visitor.dialog)
    visitor.sees("Send it again", within=visitor.dialog)
    (replay,) = shop.call("POST", "dead-letter:replay", execution_ids=[dead])["new_execution_ids"]
    visitor.press("Replay", visitor.dialog)
    visitor.sees(f"already replayed as execution {replay}", within=visitor.dialog.get_by_role("alert"))

    visitor.open(shop.url, f"runs/{replay}")
    visitor.press(f"Discard execution {replay}")
    (last,) = shop.call("POST", "dead-letter:replay", execution_ids=[replay])["new_execution_ids"]
    visitor.press("Yes, discard", visitor.dialog)
    visitor.sees(f"already replayed as execution {last}", within=visitor.dialog.get_by_role("alert"))
    until(lambda: shop.get(f"executions/{last}")["status"] == "DEAD_LETTER", "the last replay has failed")
    delete(visitor, shop, job)


def test_a_bulk_cancel_leaves_running_jobs(visitor: Visitor, shop: Shop, name: str) -> None:
    running = shop.job(f"{name}-running", "search.reindex", labels={"set": name})
    shop.job(f"{name}-later", labels={"set": name}, run_at=from_now(days=9))
    run = shop.run_of(running, "RUNNING")
    visitor.open(shop.url, f"jobs?label=set%3D{name}")
    visitor.press("Cancel")
    visitor.sees("Found 2 jobs", "1 of them is running", "cancel their executions", within=visitor.dialog)
    visitor.confirm("Cancel them")
    record = visitor.card("Bulk actions").get_by_role("listitem").first
    visitor.sees("1 of 2", "Partly done", within=record)
    expect(record.get_by_text("cancel that execution or wait for its end")).to_be_visible()
    visitor.check_accessibility()
    shop.call("POST", f"executions/{run}:cancel")


def test_a_signal_is_confirmed(visitor: Visitor, shop: Shop, name: str) -> None:
    run = shop.run_of(shop.job(name, "orders.approve"), "SNOOZED")
    visitor.open(shop.url, f"runs/{run}")
    visitor.press("Send signal")
    visitor.confirm("Send")
    visitor.sees(f"Sent the signal “approved” to execution {run}", within=visitor.page.locator(".toast"))


def test_a_backfill_during_a_pause(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, cron_expr=f"0 {quiet_hour()} * * *")
    shop.call("POST", f"jobs/{job}:pause")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Backfill")
    visitor.sees("resume it first", "leaves out the ticks since", within=visitor.dialog)
    period = f"--start={from_now(days=-1)}", f"--end={from_now(seconds=30)}"
    assert "resume it first" in CommandLine(shop.cluster.addresses[1]).run("backfill", "preview", job, *period).stderr
    delete(visitor, shop, job)
