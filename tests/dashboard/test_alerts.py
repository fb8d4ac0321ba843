"""The Alerts page groups its alerts, and shows every setting of a rule."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster


@pytest.fixture
def rule(shop: Shop, name: str) -> Iterator[str]:
    shop.call("PUT", f"alert-rules/{name}", kind="NEVER_STARTED", queue=name, threshold="1s")
    jobs = [shop.job(f"{name}-{number}", queue=name) for number in range(3)]
    yield name
    for job in jobs:
        shop.call("DELETE", f"jobs/{job}")
    shop.call("DELETE", f"alert-rules/{name}")


def test_alerts_of_one_cause_share_a_line(visitor: Visitor, shop: Shop, rule: str) -> None:
    until(lambda: sum(one["rule"] == rule for one in shop.get("alerts")["items"]) == 3, "all alerts are raised")
    visitor.open(shop.url, "alerts")
    line = visitor.card("Open").locator("details", has_text=f"Rule {rule}")
    visitor.sees(f"{rule}-2", "And 2 others.", within=line.locator("summary"))
    line.locator("summary").click()
    expect(line.get_by_role("link")).to_have_count(3)
    visitor.check_accessibility()


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"kind": "REPEATED_FAILURES", "failures": 7}, "Repeated failures, 7 in a row"),
        ({"kind": "REPEATED_FAILURES"}, "Repeated failures, 3 in a row"),
        ({"kind": "SKIPPED", "skip_reasons": ["OVERLAP", "PAUSED"]}, "Skipped, because of overlap or paused"),
    ],
)
def test_a_rule_shows_its_settings(visitor: Visitor, shop: Shop, name: str, settings: dict, text: str) -> None:
    shop.call("PUT", f"alert-rules/{name}", queue=name, **settings)
    visitor.open(shop.url, "alerts")
    visitor.sees(text, f"queue {name}", within=visitor.row(name))
    visitor.check_accessibility()
    shop.call("DELETE", f"alert-rules/{name}")
