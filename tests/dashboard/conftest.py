"""The browser, the shared cluster, and a visitor on a desktop or a phone."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from playwright.sync_api import Browser

from tests.dashboard.browser import chromium
from tests.dashboard.shop import Shop, add_daily_business, add_trouble, empty_shop
from tests.dashboard.visitor import Visitor
from tests.programs import require_program

SCREENS = {
    "desktop": {"viewport": {"width": 1440, "height": 900}, "color_scheme": "light"},
    "phone": {"viewport": {"width": 360, "height": 740}, "color_scheme": "dark", "has_touch": True},
}


# With a wider scope, Playwright's event loop would still be running when other directories' tests start theirs.
@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    require_program("npm")
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="package")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Tests share this cluster, and change only the things that they have added under their `name`."""
    require_program("chromium")
    with empty_shop(tmp_path_factory.mktemp("shop") / "cluster") as shop:
        shop.start_worker("worker-1")
        add_trouble(shop)
        add_daily_business(shop)
        yield shop


@pytest.fixture(params=SCREENS)
def screen(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def name(request: pytest.FixtureRequest, screen: str) -> str:
    """A name that no other test uses, from the last words of the test's own."""
    return "-".join([screen, *request.function.__name__.split("_")[-3:]])


@pytest.fixture
def visitor(browser: Browser, screen: str) -> Iterator[Visitor]:
    with closing(browser.new_context(**SCREENS[screen], timezone_id="Asia/Tokyo", reduced_motion="reduce")) as context:
        visitor = Visitor(context.new_page())
        yield visitor
    assert visitor.faults == []
