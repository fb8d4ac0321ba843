"""Measures what an operator's questions cost one node that holds many jobs.

    python -m bench.questions [--jobs 10000000] [--release CHECKOUT] [--parts filters commands pages]

filters:   the node's CPU time for each job that a filter passes over; with --release, also the ratio to that release
commands:  the elapsed time of each command that reads, and the node's CPU time
pages:     the time until each page of the dashboard has its data, and what it costs while it is open

The exit code is 1 if a command or page fails, or if an unfiltered one takes more than 2 s.
"""

import argparse
import json
import sys
from pathlib import Path
from typing import Any

from bench.fleet.scenarios import Checkout
from bench.questions import commands, filters, pages
from bench.questions.node import running
from bench.questions.store import filled_store_of, total
from bench.support.machine import OUT, commit, describe_run

PARTS = ("filters", "commands", "pages")
TARGET_S = 2


def parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--jobs", type=int, default=10_000_000, help="recurring jobs; a tenth as many schedules are added (10,000,000)")
    add("--small", type=int, default=1_000, help="the same for the small cluster of the part `pages` (1,000)")
    add("--parts", nargs="+", choices=PARTS, default=PARTS, help="what to measure (all)")
    add("--release", type=Checkout.at, help="a checkout of another release, installed in its .venv; fills the stores")
    add("--prepare", action="store_true", help="only fill the stores")
    add("--stores", type=Path, default=OUT / "stores", help="keeps the filled stores, and the nodes' copies")
    add("--scan-s", type=float, default=2, help="the time for a filter's warm-up, and for its measurement (2)")
    add("--open-s", type=float, default=10, help="how long a page stays open; a quiet one refreshes every 10 s (10)")
    add("--limit-s", type=float, default=10, help="the longest wait for a command or a page (10)")
    add("--settle-s", type=float, default=180, help="the longest wait for a new node to become idle (180)")
    add("--out", type=Path, default=OUT / "questions.json", help="the result file")
    return parser


def _show_filters(result: dict[str, Any]) -> None:
    for options, row in result["filters"]["rows"].items():
        text = f"job list {options:20} {row['cpu_us_per_job']:8.4f} µs for each job"
        if "release" in result:
            theirs = result["release"]["filters"]["rows"][options]["cpu_us_per_job"]
            row["ratio"] = round(row["cpu_us_per_job"] / theirs, 4)
            text += f", the release {theirs:8.4f} µs, ratio {row['ratio']}"
        print(text, flush=True)


def _took(row: dict[str, Any]) -> str:
    return f"{'over' if row['stopped'] else '':4} {row['elapsed_s']:5.2f} s"


def measure(arguments: argparse.Namespace, large: Path, small: Path, result: dict[str, Any]) -> None:
    """Adds the figures to `result`, so that a part that fails does not lose those of the others."""
    count = total(arguments.jobs)
    if arguments.release and "filters" in arguments.parts:
        with running(large, arguments.release.python, arguments.settle_s) as node:
            figures = filters.measure(node, count, arguments.scan_s)
        result["release"] = {"commit": commit(arguments.release.root), "filters": figures}
    with running(large, sys.executable, arguments.settle_s) as node:
        if "filters" in arguments.parts:
            result["filters"] = filters.measure(node, count, arguments.scan_s)
            _show_filters(result)
        if "commands" in arguments.parts:
            result["commands"] = commands.measure(node, arguments.limit_s)
            for command, row in result["commands"].items():
                kind = "unfiltered" if row["unfiltered"] else ""
                print(f"{command:40} {kind:10} {_took(row)}, node {row['node_cpu_s']:.3f} s", flush=True)
        if "pages" in arguments.parts:
            with running(small, sys.executable, arguments.settle_s) as other:
                result["pages"] = pages.measure(node, other, arguments.open_s, arguments.limit_s)
            for view, row in result["pages"]["rows"].items():
                sides = (
                    f"{size} {_took(row[size])}, {row[size]['open_cores']:.4f} cores" for size in ("large", "small")
                )
                print(f"{view:18} {'; '.join(sides)}; ratio {row['ratio']}")


def problems(result: dict[str, Any]) -> list[str]:
    views = result["pages"]["rows"] if "pages" in result else {}
    rows = result.get("commands", {}) | {view: row["large"] for view, row in views.items()}
    slow = [name for name, row in rows.items() if row.get("unfiltered", True) and row["elapsed_s"] > TARGET_S]
    failed = [f"{name} failed: {row['error']}" for name, row in rows.items() if row["error"]]
    return [*failed, *(f"{name} took more than {TARGET_S} s" for name in slow)]


def main() -> None:
    arguments = parser().parse_args()
    python = arguments.release.python if arguments.release else sys.executable
    large, small = (filled_store_of(python, jobs, arguments.stores) for jobs in (arguments.jobs, arguments.small))
    if arguments.prepare:
        return
    result = {"benchmark": "questions", **describe_run(arguments.stores), "jobs": arguments.jobs}
    try:
        measure(arguments, large, small, result)
    finally:
        arguments.out.parent.mkdir(parents=True, exist_ok=True)
        arguments.out.write_text(json.dumps(result, indent=2) + "\n")
    if found := problems(result):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
