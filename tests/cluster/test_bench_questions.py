"""bench.questions fills a small store, and its filters, commands and pages find what the store holds."""

import json
from pathlib import Path
from typing import Any

import pytest

from bench import page
from bench.questions.__main__ import measure, parser
from bench.questions.store import PARTS, filled_store
from tests.cluster.clocks import require_clocks
from tests.dashboard.browser import require_chromium


@pytest.mark.soak
def test_every_question_is_answered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_clocks()
    require_chromium()
    arguments = parser().parse_args(["--jobs=200", "--scan-s=0.1", "--open-s=0.1", "--settle-s=0", "--limit-s=60"])
    store = filled_store(arguments.jobs, tmp_path)
    result: dict[str, Any] = {"version": "1", "jobs": arguments.jobs}
    measure(arguments, store, store, result)

    # A scan that has reached its time limit has seen only some of the matches.
    for row, count in zip(result["filters"]["rows"].values(), [*[PARTS] * 4, 3 * PARTS, PARTS, PARTS, 1], strict=True):
        assert row["matches"] == count or row["fraction"] < 1
    rows = result["commands"] | {view: row["large"] for view, row in result["pages"]["rows"].items()}
    assert {name: row for name, row in rows.items() if row["error"] or row["stopped"]} == {}
    monkeypatch.setattr(page, "RESULTS", tmp_path)
    (tmp_path / "questions.json").write_text(json.dumps(result))
    assert [page.BLOCKS[name]().count("\n| `") for name in ("filters", "slowest_commands", "slowest_pages")] == [
        8,
        5,
        5,
    ]
