"""Merges measurements into the result file."""

import json
from dataclasses import asdict
from pathlib import Path
from statistics import median
from typing import Any

from bench.fleet.point import Point

_LOAD_FIELDS = ("scenario", "language", "protected", "slots", "handler_ms")


def _key(entry: dict[str, Any]) -> tuple[Any, ...]:
    # Only a midnight's result depends on the number of jobs.
    sizes = ("backlog", "registered", "cold") if entry["scenario"] == "midnight" else ()
    sends = ("senders", "rate", "keys", "open_loop", "send_timeout_s") if entry.get("senders") else ()
    return tuple(entry.get(field, False) for field in (*_LOAD_FIELDS, "system", "nodes", "workers", *sizes, *sends))


def merge(path: Path, system: str, point: Point, runs: list[dict[str, Any]]) -> None:
    """Adds a point to the file, in place of an earlier measurement of the same system and load."""
    entry = {"system": system, **asdict(point), "per_s": median(run["per_s"] for run in runs), "runs": runs}
    earlier = json.loads(path.read_text())["points"] if path.exists() else []
    points = sorted({_key(one): one for one in [*earlier, entry]}.values(), key=_key)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps({"benchmark": "fleet", "points": points}, indent=2) + "\n")
