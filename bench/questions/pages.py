"""Opens each page of the dashboard on a large and a small cluster, and leaves it open."""

import re
import time
from contextlib import ExitStack, closing
from typing import Any

from playwright.sync_api import Browser
from playwright.sync_api import TimeoutError as PlaywrightTimeoutError

from bench.questions.node import Node, cores
from tests.cluster.processes import ROOT
from tests.dashboard.browser import chromium
from tests.dashboard.visitor import Visitor

_ROUTES = ROOT / "src" / "raftsched" / "dashboard" / "shell" / "routes.js"
# The pages of single items. "*" stands for the first item that the section's list links to.
_ITEMS = ("jobs/customer-17", "tasks/h1", "queues/default", "runs/*", "workflows/*")
_HAS_DATA = "() => document.querySelector('main .heading') && !document.querySelector('.loading, .searching')"


def views() -> list[str]:
    return [*re.findall(r'\{ path: "(\w*)"', _ROUTES.read_text()), *_ITEMS]


def _visitor(browser: Browser, stack: ExitStack) -> Visitor:
    """Returns a visitor with an empty cache."""
    return Visitor(
        stack.enter_context(closing(browser.new_context(viewport={"width": 1440, "height": 900}))).new_page()
    )


def _url(browser: Browser, node: Node, view: str) -> str:
    home = f"{node.cluster.http_url(1)}/"
    if not view.endswith("*"):
        return f"{home}#/{view}"
    with ExitStack() as stack:
        page = _visitor(browser, stack).page
        page.goto(f"{home}#/{view.removesuffix('/*')}")
        link = page.locator(f"main a[href^='#/{view.removesuffix('*')}']").first
        return f"{home}{link.get_attribute('href')}"


def _first_screen(visitor: Visitor, url: str, limit_s: float) -> dict[str, Any]:
    began, stopped = time.monotonic(), False
    visitor.page.goto(url, wait_until="commit")
    try:
        visitor.page.wait_for_function(_HAS_DATA, timeout=limit_s * 1_000)
    except PlaywrightTimeoutError:
        stopped = True
    return {"elapsed_s": round(time.monotonic() - began, 2), "stopped": stopped}


def measure(large: Node, small: Node, open_s: float, limit_s: float) -> dict[str, Any]:
    """The two clusters' pages load in turn, and then stay open together."""
    nodes, sizes, rows = [large, small], ("large", "small"), {}
    idle = cores(nodes, open_s)
    with chromium() as browser:
        for view in views():
            with ExitStack() as stack:
                urls, visitors = (
                    [_url(browser, node, view) for node in nodes],
                    [_visitor(browser, stack) for _ in nodes],
                )
                figures = [_first_screen(visitor, url, limit_s) for visitor, url in zip(visitors, urls, strict=True)]
                used = [max(0.0, share - base) for share, base in zip(cores(nodes, open_s), idle, strict=True)]
            for own, visitor, share in zip(figures, visitors, used, strict=True):
                own.update(open_cores=round(share, 5), error="\n".join(visitor.errors))
            ratio = round(used[0] / used[1], 2) if used[1] else None
            rows[f"/{view}"] = {**dict(zip(sizes, figures, strict=True)), "ratio": ratio}
    idles = {"idle_cores": idle, "idle_cores_after": cores(nodes, open_s)}
    return {**{name: dict(zip(sizes, shares, strict=True)) for name, shares in idles.items()}, "rows": rows}
