"""The examples in docs/http.md work with the real curl, and the manual's routes and error reasons match the API."""

import asyncio
import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.http.openapi.document import document
from raftsched.api.http.problems import STATUS_OF_REASON
from raftsched.store.files.backup_file import read_backup
from tests.programs import require_program
from tests.unit.api.http.support import Http
from tests.unit.pages import PAGES, ROOT, code_blocks, prose
from tests.waiting import DEADLINE_S

PAGE = ROOT / "docs" / "http.md"
TEXT = PAGE.read_text(encoding="utf-8")
# Each command with its indented lines, and the comment after it.
EXAMPLES = re.findall(r"^curl (.*\n(?: .*\n)*)(?:# (.*))?", "".join(code_blocks(PAGE, "sh")), re.MULTILINE)


def excerpt(response: Any, shown: Any) -> Any:
    """Returns the parts of a response that the page shows."""
    if isinstance(shown, dict):
        return {key: excerpt(response[key], value) for key, value in shown.items()}
    if isinstance(shown, list):
        return [excerpt(*pair) for pair in zip(response, shown, strict=True)]
    return shown if shown == "…" and response is not None else response


@pytest.mark.suite("long")
async def test_the_examples_return_what_their_comments_say(http: Http, tmp_path: Path) -> None:
    curl = f"{require_program('curl')} --disable --silent --noproxy '*' --write-out '%{{stderr}}%{{http_code}}'"
    assert len(EXAMPLES) > 25
    for arguments, comment in EXAMPLES:
        command = ["sh", "-c", f"API={http.url}/api; {curl} {arguments}"]
        done = await asyncio.to_thread(subprocess.run, command, cwd=tmp_path, capture_output=True, timeout=DEADLINE_S)
        assert done.stderr.startswith(b"4" if '"reason"' in comment else b"2"), (arguments, done.stdout)
        if comment:
            assert excerpt(json.loads(done.stdout), json.loads(comment)) == json.loads(comment), arguments
    assert read_backup(tmp_path / "cluster.backup").cluster_id == "test"


def test_the_routes_that_the_manual_names_are_in_the_openapi_document() -> None:
    named = {route for page in PAGES for route in re.findall(r"`([A-Z]+) (/[^\s`?]+)`", prose(page))}
    paths = document()["paths"]
    assert named
    assert [(method, path) for method, path in named if method.lower() not in paths.get(path, {})] == []


def test_every_reason_is_listed_with_its_status() -> None:
    listed = re.findall(r"^\| (\d+) \| `(\w+)`", TEXT, re.MULTILINE)
    assert {reason: int(status) for status, reason in listed} == STATUS_OF_REASON
