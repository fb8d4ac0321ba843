"""Merges measurements into the result file, and plots the rate against the number of workers."""

import json
from collections import defaultdict
from dataclasses import asdict
from pathlib import Path
from statistics import median
from typing import Any

from matplotlib.figure import Figure

from bench.fleet.point import Point

# The plot has the points that have the defaults in these fields.
_LOAD_FIELDS = ("scenario", "language", "protected", "slots", "handler_ms")


def _key(entry: dict[str, Any]) -> tuple[Any, ...]:
    # Only a midnight's result depends on the number of jobs.
    sizes = ("backlog", "registered") if entry["scenario"] == "midnight" else ()
    sends = ("senders", "rate", "keys", "open_loop", "send_timeout_s") if entry.get("senders") else ()
    return tuple(entry[field] for field in (*_LOAD_FIELDS, "system", "nodes", "workers", *sizes, *sends))


def merge(path: Path, system: str, point: Point, runs: list[dict[str, Any]]) -> None:
    """Adds a point to the file, in place of an earlier measurement of the same system and load."""
    entry = {"system": system, **asdict(point), "per_s": median(run["per_s"] for run in runs), "runs": runs}
    earlier = json.loads(path.read_text())["points"] if path.exists() else []
    points = sorted({_key(one): one for one in [*earlier, entry]}.values(), key=_key)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps({"benchmark": "fleet", "points": points}, indent=2) + "\n")


def plot(path: Path) -> None:
    """Draws a PNG beside the result file, if the file has points with the default load."""
    usual = Point()
    curves: dict[str, dict[int, float]] = defaultdict(dict)
    for entry in json.loads(path.read_text())["points"]:
        if all(entry[field] == getattr(usual, field) for field in _LOAD_FIELDS):
            nodes = "1 node" if entry["nodes"] == 1 else f"{entry['nodes']} nodes"
            curves[f"{entry['system']}, {nodes}"][entry["workers"]] = entry["per_s"]
    if not curves:
        return
    figure = Figure(figsize=(8, 4.5), layout="constrained")
    axes = figure.subplots()
    for label, rates in curves.items():
        axes.plot(list(rates), list(rates.values()), "o-" if label.startswith("raftsched") else "s--", label=label)
    axes.set_xlim(left=0)
    axes.set_ylim(bottom=0)
    axes.axline((0, 0), slope=usual.slots * 1_000 / usual.handler_ms, color="grey", ls=":", label="all slots busy")
    axes.set_title(f"Workers with {usual.slots} slots, and handlers of {usual.handler_ms:g} ms")
    axes.set_xlabel("workers")
    axes.set_ylabel("executions a second")
    axes.grid(alpha=0.3)
    figure.legend(loc="outside lower center", ncols=3, fontsize=8, frameon=False)
    figure.savefig(path.with_suffix(".png"), dpi=120)
