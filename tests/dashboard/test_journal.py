"""The pages of a flow: its waits and its journal."""

import re
from pathlib import Path

from playwright.sync_api import expect

from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until


def test_a_waiting_one_off_job_is_described_alike_on_all_pages(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.approve")
    run = shop.run_of(job, "SNOOZED")
    for view in (f"jobs?q={name}", f"runs?q={name}", f"jobs/{job}", f"runs/{run}"):
        visitor.open(shop.url, view)
        visitor.sees("Awaits signal")
        expect(visitor.main).not_to_contain_text(re.compile("Snoozed|Explain a day|Ended"))
    visitor.sees("Its sender", within=visitor.card("Details"))
    (listed,) = shop.get(f"jobs?name_contains={name}&recent_runs=1")["items"]
    assert [one["waits_for"] for one in (listed["last_run"], *listed["recent_runs"])] == ["signal", "signal"]
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


def test_the_overview_counts_and_lists_waiting_flows(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    others = shop.get("load?linearizable=true")["waiting_flows"]
    jobs = [shop.job(f"{name}-{action}", f"orders.{action}") for action in ("approve", "nap", "remind", "poll")]
    for job, status in zip(jobs, ("SNOOZED", "SNOOZED", "FAILED", "SNOOZED"), strict=True):
        shop.run_of(job, status)
    visitor.open(shop.url)
    figure = visitor.main.get_by_role("link", name="Flows waiting")
    expect(figure.locator("strong")).to_have_text(str(others + 3))
    visitor.check_accessibility()
    figure.click()
    visitor.sees(f"{name}-approve", "Awaits signal", f"{name}-nap", "Sleeping", f"{name}-remind", "Retrying")
    expect(visitor.main.locator("tbody tr")).to_have_count(others + 3)
    expect(visitor.main).not_to_contain_text(re.compile(f"{name}-poll|Cancel all"))

    visitor.open(shop.url)
    for job in jobs[:3]:
        shop.call("POST", f"jobs/{job}:delete")
    visitor.sees("Dead letters")
    expect(figure.locator("strong")).to_have_text([str(others)] if others else [])
    visitor.leave()
    shop.call("POST", f"jobs/{jobs[3]}:delete")


def test_a_dead_one_off_is_replayed_from_a_wait(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.refund")
    shop.call("POST", f"jobs/{job}:signal", signal="amount", value="ten")
    shop.run_of(job, "DEAD_LETTER")
    visitor.open(shop.url, f"jobs/{job}")
    visitor.press("Replay")
    expect(visitor.main.get_by_role("button", name="Run now", include_hidden=True)).to_have_count(0)
    visitor.sees("gets the same value", within=visitor.dialog)
    visitor.dialog.get_by_label("How to replay").select_option("@0")
    visitor.sees("can run again", "reserve", "are not undone", within=visitor.dialog)
    visitor.press("Close", visitor.dialog)

    visitor.press("Replay")
    visitor.press("Go back to amount", visitor.dialog)
    visitor.sees("No finished step runs again", "Send it again", within=visitor.dialog)
    visitor.check_accessibility()
    visitor.confirm("Replay")
    shop.call("POST", f"jobs/{job}:signal", signal="amount", value=10)
    shop.run_of(job, "SUCCEEDED")


def test_a_dead_letter_shows_its_failed_step_after_a_replay(
    visitor: Visitor, shop: Shop, name: str, tmp_path: Path
) -> None:
    label = tmp_path / "label"
    job = shop.job(name, "orders.ship", payload={"label": str(label)}, max_attempts=1)
    dead = shop.run_of(job, "DEAD_LETTER")
    label.write_text("printed")
    visitor.open(shop.url, f"runs/{dead}")
    visitor.press("Replay")
    visitor.confirm("Replay")
    replay = shop.run_of(job, "SUCCEEDED")
    step = visitor.card("Steps").get_by_role("listitem").filter(has_text="Step label")
    visitor.open(shop.url, f"runs/{replay}")
    visitor.sees("Done", "printed", within=step)
    visitor.open(shop.url, f"runs/{dead}")
    visitor.sees("Failed", "A replay has called this step again", within=step)
    expect(step).not_to_contain_text(re.compile("Done|printed"))
    visitor.check_accessibility()


def test_a_loop_shows_its_rounds(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    run = shop.run_of(shop.job(name, "orders.follow", payload=3), "SUCCEEDED")
    visitor.open(shop.url, f"runs/{run}")
    expect(visitor.card("Details")).to_contain_text(re.compile(r"Earlier rounds\s*3"))


def test_sleeps_and_tries_are_shown_and_offer_no_signal(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    job = shop.job(name, "orders.remind")
    run = shop.run_of(job, "FAILED")
    for view in (f"jobs?q={name}", f"runs/{run}"):
        visitor.open(shop.url, view)
        visitor.sees("Retrying")
    visitor.sees("0. Sleep nap", "Try 1", "Sleep before retrying parse", "Ends on", within=visitor.card("Steps"))
    visitor.sees("Next try", within=visitor.card("Details"))
    expect(visitor.main).not_to_contain_text(re.compile(r"(Send|Awaits|the) signal|raftsched\.sleep|imes out"))
    visitor.open(shop.url, f"jobs/{job}")
    visitor.sees("Retry now")
    expect(visitor.main.get_by_role("button", name="Run now", include_hidden=True)).to_have_count(0)
    visitor.press("Retry now")
    visitor.sees("Try 2", "4. Sleep before retrying parse", within=visitor.card("Steps"))
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


def test_a_journal_is_explored_and_its_flow_started_over(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.checkout", payload={"items": 36})
    run = shop.run_of(job, "SNOOZED")
    visitor.open(shop.url, f"runs/{run}")
    journal = visitor.card("Steps")
    rows = journal.get_by_role("listitem")
    for title, *texts in (
        ("Wait for “paid” or “cancelled”", "Waiting", "Times out"),
        ("Step charge", "Handled", r"<b>card</b> \x1b[31mdeclined"),
        ("Step <i>invoice</i>", str(2**63 + 1)),
        ("Children parcels", "9 of 9 ended; 1 failed"),
        ("warehouse.step", "Dead letter", "Handled", "column weight is missing"),
    ):
        visitor.sees(*texts, within=rows.filter(has_text=title))
    journal.get_by_role("button", name=re.compile("Steps of job")).click()
    visitor.sees("Wait for “approved”", "And 3 more", "22 of 42 rows", within=journal)
    visitor.sees("Waited", "Awaits signal", within=visitor.card("Attempts"))
    visitor.check_accessibility()
    visitor.press("Children of row 38")
    expect(journal).not_to_contain_text("mail.send")
    journal.get_by_role("link", name="Earlier").click()
    visitor.sees("Step reserve-0", within=rows.first)

    visitor.press("Send signal")
    visitor.dialog.get_by_label("Signal").select_option("cancelled")
    visitor.confirm("Send")
    visitor.press("Replay")
    visitor.sees("Continue where it failed", within=visitor.dialog)
    visitor.dialog.get_by_label("How to replay").select_option(label="Start over")
    visitor.sees("All steps and children run again", within=visitor.dialog)
    visitor.confirm("Replay")
    replay = shop.get(f"executions/{run}")["replayed_as"]
    # The replay has forgotten the signal.
    shop.call("POST", f"jobs/{job}:signal", signal="cancelled")
    until(lambda: shop.get(f"executions/{replay}")["status"] == "DEAD_LETTER", "the replay has failed too")
    old, new = (shop.get(f"executions/{one}/children?failed_only=true")["items"][0] for one in (run, replay))
    assert old["job_id"] != new["job_id"]
    shop.call("POST", "dead-letter:discard", execution_ids=[replay, old["execution_id"], new["execution_id"]])
