"""Beside a dead flow, the dashboard leads with the replay, and repeats only what the operator chooses."""

from playwright.sync_api import expect

from tests.dashboard.shop import Shop, quiet_hour
from tests.dashboard.visitor import Visitor


def dead_refund(shop: Shop, job: str) -> str:
    run = shop.run_of(job, "SNOOZED")
    shop.call("POST", f"executions/{run}:signal", signal="amount", value="ten")
    return shop.run_of(job, "DEAD_LETTER")


def test_a_new_run_beside_a_dead_flow_names_the_steps_that_it_repeats(visitor: Visitor, shop: Shop, name: str) -> None:
    job = shop.job(name, "orders.refund", cron_expr=f"15 {quiet_hour()} * * *")
    shop.call("POST", f"jobs/{job}:trigger")
    run = dead_refund(shop, job)
    for view, button in ((f"runs/{run}", "Run with another payload"), (f"jobs/{job}", "Run now")):
        visitor.open(shop.url, view)
        expect(visitor.main.locator("button.primary")).to_have_text(["Replay"])
        visitor.press(button)
        visitor.sees(f"Replay execution {run} to continue", "finished steps: reserve.", within=visitor.dialog)
        visitor.check_accessibility()
        visitor.press("Replay", visitor.dialog)
        expect(visitor.dialog.get_by_role("option").filter(has_text="amount")).to_have_count(1)
        visitor.press("Close", visitor.dialog)
    visitor.leave()
    shop.call("POST", f"jobs/{job}:delete")


def test_a_changed_payload_needs_a_choice_that_asks_for_a_new_signal(visitor: Visitor, shop: Shop, name: str) -> None:
    shop.wait_for_highest_level()
    job = shop.job(name, "orders.refund")
    dead_refund(shop, job)
    shop.call("PATCH", f"jobs/{job}", payload={"order": 7})
    visitor.open(shop.url, f"failures?job={name}")
    visitor.main.get_by_role("article").get_by_text("Replay", exact=True).click()
    visitor.sees("payload has changed", within=visitor.dialog)
    expect(visitor.dialog.get_by_role("button", name="Replay")).to_be_disabled()
    expect(visitor.dialog).not_to_contain_text("Continue")
    visitor.dialog.get_by_label("How to replay").select_option(label="Start over")
    visitor.sees("reserve", "“amount” is forgotten", within=visitor.dialog)
    visitor.confirm("Replay")
    shop.run_of(job, "SNOOZED")
    shop.call("POST", f"jobs/{job}:signal", signal="amount", value=10)
    shop.run_of(job, "SUCCEEDED")
