"""Fixtures for the dashboard's tests: the browser, a shared cluster, and a user on a desktop or a phone."""

from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest
from playwright.sync_api import Browser

from tests.dashboard.browser import chromium, require_chromium
from tests.dashboard.shop import Shop, add_sample_jobs, add_unserved_queue, empty_shop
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
    """A cluster with sample jobs that all tests share. A test may change only what it has created under its `name`."""
    require_chromium()
    with empty_shop(tmp_path_factory.mktemp("shop") / "cluster") as shop:
        shop.start_worker("worker-1")
        add_unserved_queue(shop)
        add_sample_jobs(shop)
        yield shop


@pytest.fixture(params=["phone", pytest.param("desktop", marks=pytest.mark.soak)])
def screen(request: pytest.FixtureRequest) -> str:
    """The phone is the harder screen, since it has less room. A test of the desktop's layout names its screens."""
    return request.param


@pytest.fixture
def name(request: pytest.FixtureRequest, screen: str) -> str:
    """A name that is unique to this test: the screen, and the last three words of the test function's name."""
    return "-".join([screen, *request.function.__name__.split("_")[-3:]])


@contextmanager
def _visiting(browser: Browser, screen: str) -> Iterator[Visitor]:
    with closing(browser.new_context(**SCREENS[screen], timezone_id="Asia/Tokyo", reduced_motion="reduce")) as context:
        visitor = Visitor(context.new_page())
        yield visitor
    assert visitor.errors == []


@pytest.fixture
def visitor(browser: Browser, screen: str) -> Iterator[Visitor]:
    with _visiting(browser, screen) as visitor:
        yield visitor


@pytest.fixture
def colleague(browser: Browser) -> Iterator[Visitor]:
    """A second user, with a browser of their own."""
    with _visiting(browser, "desktop") as visitor:
        yield visitor
