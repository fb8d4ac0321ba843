"""Nothing of one user stays on the screen for the next, and the sign-in page says why a token was refused."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import empty_shop, from_now
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("screen", ["desktop"])]


def test_a_dialog_and_a_toast_end_with_their_user(visitor: Visitor, tmp_path: Path) -> None:
    visitor.expected_statuses |= {401, 409}
    toast = visitor.page.locator(".toast .notice")
    with empty_shop(tmp_path / "cluster") as shop:
        job = shop.job("payroll", run_at=from_now(days=9))
        shop.call("POST", f"jobs/{job}:pause")
        tokens = {
            name: shop.call("POST", "grants", name=name, kind="TOKEN", role="ADMIN", **life)["token"]
            for name, life in (("ann", {}), ("bob", {}), ("guest", {"expires_in": "1s"}))
        }
        shop.call("PUT", "access-mode", mode="ENFORCE")
        as_bob = {"Authorization": f"Bearer {tokens['bob']}"}

        visitor.open(shop.url, f"jobs/{job}")
        visitor.sign_in(tokens["ann"])
        visitor.sees("Paused", within=visitor.heading)
        # The frozen page still offers Resume after the job is cancelled.
        visitor.status_line.get_by_role("button").click()
        assert visitor.page.request.delete(f"{shop.url}/api/jobs/{job}", headers=as_bob).ok
        visitor.press("Resume")
        expect(toast).to_be_visible()
        visitor.status_line.get_by_role("button").click()
        visitor.press("Delete payroll")
        expect(visitor.dialog).to_be_visible()
        assert visitor.page.request.delete(f"{shop.url}/api/grants/ann", headers=as_bob).ok
        visitor.sees("Sign in", "has been revoked")

        as_guest = {"Authorization": f"Bearer {tokens['guest']}"}
        until(lambda: not visitor.page.request.get(f"{shop.url}/api/whoami", headers=as_guest).ok, "it has expired")
        visitor.sign_in(tokens["guest"])
        visitor.sees("The grant guest has expired")
        visitor.type("Token", f" {tokens['bob']} ")
        expect(visitor.main.get_by_role("alert")).to_have_count(0)
        visitor.press("Sign in")
        visitor.sees("payroll", within=visitor.heading)
        expect(visitor.dialog).to_have_count(0)
        expect(toast).to_have_count(0)
        visitor.leave()
