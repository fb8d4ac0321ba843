"""Unit tests of the dashboard's JavaScript functions, which are called in the browser."""

import itertools
import random
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from raftsched.model.durations import format_duration
from tests.dashboard.shop import Shop
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster

Call = Callable[..., Any]


@pytest.fixture(scope="module")
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with closing(browser.new_page()) as page:
        page.goto(f"{shop.url}/#/nodes", timeout=2_000 * DEADLINE_S)
        yield page


@pytest.fixture
def call(page: Page) -> Call:
    script = "async ([file, name, ...all]) => (await import(`/dashboard/${file}.js`))[name](...all)"
    return lambda *arguments: page.evaluate(script, list(arguments))


def test_typed_times_follow_clock_changes(call: Call) -> None:
    for zone, typed, instant in (
        ("Europe/Berlin", "2027-03-28T02:30", "2027-03-28T01:30"),
        ("Europe/Berlin", "2027-03-28T24:00", "2027-03-28T22:00"),
        ("Europe/Berlin", "2027-10-31T02:30", "2027-10-31T00:30"),
        ("America/St_Johns", "2027-01-01T00:00", "2027-01-01T03:30"),
    ):
        assert call("lib/time", "fromWallTime", typed, zone) == f"{instant}:00.000Z"


def test_a_drain_is_measured_from_its_peak(call: Call) -> None:
    def drain(*sizes: int) -> Any:
        return call("lib/drain", "drain", [{"ms": 5_000 * step, "size": size} for step, size in enumerate(sizes)])

    assert drain(0, 2_000_000, 1_750_000, 1_500_000) == {"perSecond": 50_000, "leftMs": 30_000}
    assert [drain(9), drain(9, 9), drain(5, 9), drain(9, 0)] == [None] * 4


def test_500_nodes_do_not_overlap_and_all_edges_point_right(page: Page) -> None:
    rng = random.Random(1)
    graph = {f"{node}": [*map(str, rng.sample(range(node), min(node, rng.randrange(4))))] for node in range(500)}
    nodes = [{"name": name, "depends_on": graph[name]} for name in sorted(graph)]
    script = """async (nodes) => (await import("/dashboard/lib/layers.js")).layers(nodes)
        .map(({name, column, row}) => ({name, column, row}))"""
    places = page.evaluate(script, nodes)
    columns = {place["name"]: place["column"] for place in places}
    assert columns.keys() == graph.keys()
    assert all(columns[upstream] < columns[name] for name in graph for upstream in graph[name])
    for above, below in itertools.pairwise(places):
        assert (above["column"], above["row"]) < (below["column"], below["row"])


def test_any_reordering_keeps_the_focused_element(page: Page) -> None:
    orders = ["".join(order) for order in itertools.permutations("abcde", 4) if "a" in order]
    random.Random(1).shuffle(orders)
    script = """async (orders) => {
        const {h, render} = await import("/dashboard/lib/dom.js");
        const list = document.body.appendChild(document.createElement("div"));
        const draw = (keys) => render(list, [...keys].map((key) => h("button", {key}, key)));
        draw("a");
        list.firstChild.focus();
        return orders.map((order) => (draw(order), document.activeElement.textContent === "a" && list.textContent));
    }"""
    assert page.evaluate(script, orders) == orders


def test_rates_durations_and_errors_are_formatted(call: Call) -> None:
    assert [call("lib/format", "rate", per_s) for per_s in (0, 7 / 60, 1_234.5)] == ["0/s", "0.12/s", "1,235/s"]
    assert call("lib/time", "duration", 124_000) == format_duration(124_000)
    group = {
        "error_class": "a.b.PermanentError",
        "example": {"error": "a.b.PermanentError: gateway returned 502\n in f"},
    }
    assert call("ui/names", "className", group["error_class"]) == "PermanentError"
    assert call("ui/names", "latestMessage", group) == "gateway returned 502"
