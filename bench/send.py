"""Measures what sending tasks costs a Django process, and how an outage of the cluster affects the site's other pages.

    python -m bench.send [--python OTHER_CHECKOUT/.venv/bin/python]

The exit code is 1 if a target under `aims` was missed.

Output fields, for `this` release and for the `other` one:
* import: what `raftsched.django` and one task add to a process that has imported Django. `rss_mb` includes the pages of
  shared libraries, and `own_mb` is private memory.
* first_send: what the first send adds after that.
* send_cpu_us: the CPU time of one further send, over all threads of the process, as the median over the rounds.
* pages: by state of the cluster, the latencies of the front page, which sends nothing, and of the sign-ups, which send
  one job each. `slow_share` is the fraction of front pages that took more than 100 ms longer than the usual median.
  `later_slow_share` covers only the second half of the time, when every web worker has noticed the outage.
* send_cpu_ratio: `this` to `other`, as the median over the rounds.
"""

import argparse
import importlib.util
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.machine import OUT, describe_run
from bench.support.measure import percentiles_ms
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT
from tests.cluster.web_servers import get, serving

SITE = "bench.support.send_site"
# Another release's environment lacks these packages, so both releases use this environment's.
SHARED_PACKAGES = ("django", "asgiref", "sqlparse", "gunicorn", "packaging")

WEB_WORKERS = 2
PAGES_PER_S = 20
# Every tenth request is a sign-up.
SIGN_UP_EVERY = 10
# A visitor gives up after this time, which then counts as the latency.
VISITOR_TIMEOUT_S = 20.0
SLOW_MS = 100.0

FIRST_SEND_AIM_MB = 10.0
SLOW_SHARE_AIM = 0.01


def site_environment(directory: Path, cluster: Cluster) -> dict[str, str]:
    packages = directory / "packages"
    packages.mkdir()
    for name in SHARED_PACKAGES:
        (packages / name).symlink_to(Path(importlib.util.find_spec(name).origin).parent)
    return {
        "RAFTSCHED_NODES": ",".join(cluster.addresses.values()),
        "PYTHONPATH": str(packages),
        # Compiling a module takes time and memory, so the first start of each release fills this cache.
        "PYTHONPYCACHEPREFIX": str(directory / "bytecode"),
        "PYTHONDONTWRITEBYTECODE": "",
    }


def measure_sends(
    pythons: Mapping[str, str], environment: Mapping[str, str], sends: int, rounds: int
) -> tuple[dict[str, dict[str, Any]], dict[str, list[float]]]:
    """Returns, by release, what the import and the first send add, and each round's CPU time for one send."""
    options = {"cwd": ROOT, "env": {**os.environ, **environment}, "text": True, "stdout": subprocess.PIPE}
    starts, sites = {}, {}
    times_us: dict[str, list[float]] = {name: [] for name in pythons}
    with ExitStack() as stack:
        for name, python in pythons.items():
            subprocess.run([python, "-m", SITE], input="", check=True, **options)
            sites[name] = stack.enter_context(subprocess.Popen([python, "-m", SITE], stdin=subprocess.PIPE, **options))
            starts[name] = json.loads(sites[name].stdout.readline(), parse_float=lambda text: round(float(text), 1))
        for number in range(rounds):
            for name in sorted(sites, reverse=number % 2 == 1):
                print(sends, file=sites[name].stdin, flush=True)
                times_us[name].append(float(sites[name].stdout.readline()))
    return starts, times_us


def visit(port: int, seconds: float) -> tuple[list[float], list[float]]:
    """Makes requests at a fixed rate, however slow the site is. Returns the ms of the front pages and the sign-ups."""

    def latency_ms(path: str, due_s: float) -> float:
        try:
            status, _ = get(port, path, VISITOR_TIMEOUT_S)
        except TimeoutError:
            return VISITOR_TIMEOUT_S * 1e3
        except ConnectionError:
            # gunicorn kills a worker whose request takes too long.
            if path == "/":
                raise
        else:
            assert status == 200 or path != "/", f"the front page has status {status}"
        return (time.monotonic() - due_s) * 1e3

    pages, sign_ups = [], []
    count, began_s = round(seconds * PAGES_PER_S), time.monotonic()
    with ThreadPoolExecutor(count) as visitors:
        for number in range(count):
            due_s = began_s + number / PAGES_PER_S
            time.sleep(max(due_s - time.monotonic(), 0))
            kind, path = (pages, "/") if number % SIGN_UP_EVERY else (sign_ups, "/sign-up")
            kind.append(visitors.submit(latency_ms, path, due_s))
    return [page.result() for page in pages], [sign_up.result() for sign_up in sign_ups]


def measure_pages(python: str, cluster: Cluster, environment: Mapping[str, str], seconds: float) -> dict[str, Any]:
    """Measures a new gunicorn while the cluster is up and while its nodes are killed, and another while they hang."""
    command = [python, "-m", "gunicorn", f"{SITE}:application", "--bind=127.0.0.1:{port}", "--no-control-socket"]
    command += [f"--workers={WEB_WORKERS}", "--preload"]
    visits = {}
    for state, fault, recovery in (("killed", "kill", "start"), ("frozen", "freeze", "thaw")):
        with serving(command, cluster.directory / "logs" / "gunicorn.log", environment) as port:
            assert get(port, "/sign-up")[0] == 200
            if "up" not in visits:
                visits["up"] = visit(port, seconds)
            for node in cluster.nodes.values():
                getattr(node, fault)()
            visits[state] = visit(port, seconds)
        for node in cluster.nodes.values():
            getattr(node, recovery)()
        cluster.wait_serving()
    slow_ms = median(visits["up"][0]) + SLOW_MS

    def slow_share(pages_ms: list[float]) -> float:
        return round(sum(page_ms > slow_ms for page_ms in pages_ms) / len(pages_ms), 3)

    return {
        state: {
            "front_page_ms": percentiles_ms(pages),
            "slow_share": slow_share(pages),
            "later_slow_share": slow_share(pages[len(pages) // 2 :]),
            "sign_up_ms": percentiles_ms(sign_ups),
        }
        for state, (pages, sign_ups) in visits.items()
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--python", help="interpreter of another release, to measure in turns with this one")
    parser.add_argument("--sends", type=int, default=500, help="sends per round (500)")
    parser.add_argument("--rounds", type=int, default=9, help="rounds of sends (9)")
    parser.add_argument("--seconds", type=float, default=30.0, help="time of page requests in each state (30)")
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, default=OUT, help="directory for the JSON result (build/bench)")
    arguments = parser.parse_args()
    if min(arguments.sends, arguments.rounds, arguments.seconds) < 1:
        parser.error("--sends, --rounds and --seconds must be at least 1")
    pythons = {"this": sys.executable} | ({"other": os.path.abspath(arguments.python)} if arguments.python else {})
    document = {"benchmark": "send", **describe_run(arguments.data)}
    with (
        tempfile.TemporaryDirectory(prefix="raftsched-send-", dir=arguments.data) as directory,
        closing(Cluster(Path(directory) / "cluster")) as cluster,
    ):
        environment = site_environment(Path(directory), cluster.start())
        starts, times_us = measure_sends(pythons, environment, arguments.sends, arguments.rounds)
        for name, python in pythons.items():
            pages = measure_pages(python, cluster, environment, arguments.seconds)
            document[name] = {**starts[name], "send_cpu_us": round(median(times_us[name])), "pages": pages}
    this = document["this"]
    aims = {"first_send_rss_mb": FIRST_SEND_AIM_MB, "first_send_threads": 0, "later_slow_share": SLOW_SHARE_AIM}
    measured = {
        "first_send_rss_mb": this["first_send"]["rss_mb"],
        "first_send_threads": this["first_send"]["threads"],
        "later_slow_share": max(state["later_slow_share"] for state in this["pages"].values()),
    }
    if arguments.python:
        ratios = [own / other for own, other in zip(times_us["this"], times_us["other"], strict=True)]
        document["send_cpu_ratio"] = round(median(ratios), 2)
    missed = [name for name, aim in aims.items() if measured[name] > aim]
    document |= {"aims": aims, "aims_missed": missed, "aims_met": not missed}
    arguments.out.mkdir(parents=True, exist_ok=True)
    text = json.dumps(document, indent=2)
    (arguments.out / "send.json").write_text(text + "\n")
    print(text)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
