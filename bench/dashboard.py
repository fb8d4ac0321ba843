"""The dashboard on a loaded cluster: the time to its first view, its long tasks, its memory, and a large graph.

    python -m bench.dashboard [--jobs 1000000] [--rate 10000] [--minutes 60] [--graph-nodes 500]

Needs Chromium, which shares the cores with the cluster. See docs/benchmark-methods.md.
"""

import argparse
import json
import random
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import Any
from urllib.parse import urlsplit

from playwright.sync_api import Browser, Page

from bench.steady import RESULTS, cron_batches
from bench.support.fill import Registry, give_state
from bench.support.machine import describe_run
from bench.support.trend import growth_per_minute
from bench.support.viewers import SCREEN
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.dashboard.browser import chromium
from tests.dashboard.shop import Shop

PERIOD_S = 10
VISITS = 5
SAMPLES = 12

# Notes tasks of more than 50 ms, and the end of the first frame that shows SELECTOR.
WATCH = """
window.longTasks = [];
new PerformanceObserver((found) => longTasks.push(...found.getEntries().map((task) => task.duration)))
    .observe({type: "longtask"});
window.shown = new Promise((resolve) => new MutationObserver((_, observer) => {
    if (!document.querySelector("SELECTOR")) return;
    observer.disconnect();
    setTimeout(() => resolve(performance.now()));
}).observe(document, {childList: true, subtree: true}));
"""
# Shortens the page's pauses, so that the refreshes of an hour take minutes.
HURRY = "() => { const wait = setTimeout; window.setTimeout = (call, ms) => wait(call, Math.min(ms, 150)); }"
SCROLL = """async () => {
    const times = [];
    while (times.length <= 300) {
        times.push(await new Promise(requestAnimationFrame));
        document.querySelector(".graph").scrollTo(times.length * 10, times.length * 3);
    }
    return times.slice(1).map((time, at) => time - times[at]);
}"""


def visit(browser: Browser, url: str, selector: str) -> Page:
    """Opens a page with an empty cache, and waits until it shows data."""
    page = browser.new_page(viewport=SCREEN)
    page.add_init_script(WATCH.replace("SELECTOR", selector))
    # The start of the browser's new window is not the page's doing.
    page.wait_for_timeout(1_000)
    page.goto(url)
    page.locator(selector).first.wait_for()
    return page


def first_view_ms(browser: Browser, url: str, selector: str) -> dict[str, int]:
    times_ms = []
    for _ in range(VISITS):
        with closing(visit(browser, url, selector)) as page:
            times_ms.append(round(page.evaluate("shown")))
    return {"median": median(times_ms), "max": max(times_ms)}


def take_long_tasks(page: Page) -> dict[str, int]:
    lengths_ms = page.evaluate("longTasks.splice(0)")
    return {"count": len(lengths_ms), "longest_ms": round(max(lengths_ms, default=0))}


def watch_overview(browser: Browser, shop: Shop, minutes: float, *, hurry: bool) -> dict[str, Any]:
    with closing(visit(browser, shop.url, ".figures")) as page:
        tools = page.context.new_cdp_session(page)
        requests: Counter[str] = Counter()
        page.on("request", lambda request: requests.update([urlsplit(request.url).path]))
        if hurry:
            page.evaluate(HURRY)
        while_loading = take_long_tasks(page)
        began, seconds, heap_kib, dom_nodes = time.monotonic(), [], [], []
        for _ in range(SAMPLES):
            page.wait_for_timeout(minutes * 60_000 / SAMPLES)
            tools.send("HeapProfiler.collectGarbage")
            seconds.append(time.monotonic() - began)
            heap_kib.append(tools.send("Runtime.getHeapUsage")["usedSize"] // 1024)
            dom_nodes.append(tools.send("Memory.getDOMCounters")["nodes"])
        late = slice(SAMPLES // 2, None)
        return {
            "executions_per_s": round(shop.get("load")["rates"]["succeeded_per_s"]),
            "refreshes": requests["/api/load"],
            "long_tasks_while_loading": while_loading,
            "long_tasks": take_long_tasks(page),
            "heap_kib": heap_kib,
            "heap_kib_per_minute_in_second_half": round(growth_per_minute(seconds[late], heap_kib[late]), 1),
            "dom_nodes": dom_nodes,
        }


def scroll_graph(browser: Browser, shop: Shop, size: int) -> dict[str, Any]:
    """Scrolls through a workflow while it runs. Each node depends on two of the 25 in the stage before."""
    dice, width = random.Random(1), 25
    stages = [[f"step-{node}" for node in range(size)[first : first + width]] for first in range(0, size, width)]
    graph = {name: dice.sample(stages[at - 1], 2) if at else [] for at, names in enumerate(stages) for name in names}
    shop.workflow("large", graph, handler="wait")
    with closing(visit(browser, f"{shop.url}/#/workflows/large", ".node")) as page:
        shown_ms = round(page.evaluate("shown"))
        take_long_tasks(page)
        shop.call("POST", "workflows/large:trigger")
        frames_ms = sorted(page.evaluate(SCROLL))
        page.locator(".node.good").nth(size - 1).wait_for()
        return {
            "first_view_ms": shown_ms,
            "frame_ms": {f"p{rank}": round(frames_ms[len(frames_ms) * rank // 100], 1) for rank in (50, 95, 99)},
            "long_tasks": take_long_tasks(page),
        }


def run(arguments: argparse.Namespace, directory: Path) -> dict[str, Any]:
    with closing(Registry(directory / "registry")) as registry:
        registry.add(arguments.jobs - arguments.rate * PERIOD_S, later_ms=now_ms() + 86_400_000)
    cluster = Cluster(directory / "cluster", session_ttl_ms=10_000, worker_app="bench.support.handlers:app")
    give_state(registry.directory, {number: cluster.data_dir(number) for number in cluster.nodes})
    with closing(cluster), chromium() as browser:
        shop = Shop(cluster.start())
        for number in (1, 2):
            cluster.start_worker(f"worker-{number}")
        for request in cron_batches(arguments.rate, PERIOD_S):
            cluster.api.call(lambda node, request=request: node.jobs.BatchCreateJobs(request, timeout=60.0))
        return {
            "overview": watch_overview(browser, shop, arguments.minutes, hurry=arguments.hurry),
            "first_view_ms": {
                "overview": first_view_ms(browser, shop.url, ".figures"),
                "jobs": first_view_ms(browser, f"{shop.url}/#/jobs", "tbody tr"),
            },
            "graph": scroll_graph(browser, shop, arguments.graph_nodes),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=10_000, help="executions a second (10,000)")
    parser.add_argument("--minutes", type=float, default=60, help="the time for which the overview stays open (60)")
    parser.add_argument("--hurry", action="store_true", help="the overview refreshes several times a second")
    parser.add_argument("--graph-nodes", type=int, default=500)
    parser.add_argument("--data", type=Path, help="where nodes keep their data meanwhile (a temporary directory)")
    parser.add_argument("--out", type=Path, default=RESULTS, help="where the JSON goes (bench/results)")
    arguments = parser.parse_args()
    if arguments.jobs <= arguments.rate * PERIOD_S:
        parser.error(f"--jobs must be more than {PERIOD_S} times --rate")
    with tempfile.TemporaryDirectory(prefix="raftsched-dashboard-", dir=arguments.data) as directory:
        result = run(arguments, Path(directory))
    text = json.dumps({"benchmark": "dashboard", **describe_run(arguments.data), **result}, indent=2)
    arguments.out.mkdir(parents=True, exist_ok=True)
    (arguments.out / f"dashboard_{arguments.jobs}.json").write_text(text + "\n")
    print(text)


if __name__ == "__main__":
    main()
