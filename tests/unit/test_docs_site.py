"""The manual builds as a site without a warning, and its generated references match the source."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from docs.site.setting_help import SETTINGS_WITHOUT_OPTION
from raftsched import client
from raftsched.api.http.routes import ROUTES
from raftsched.cli.node.settings import VARIABLES, node_config, read_settings_file
from tests.unit.pages import ROOT, code_blocks


def run_python(*arguments: object) -> None:
    done = subprocess.run([sys.executable, *map(str, arguments)], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_site_builds_strictly_and_its_search_covers_every_reference(tmp_path: Path) -> None:
    run_python("docs/site/build.py", tmp_path)
    sections = json.loads((tmp_path / "site" / "search.json").read_text())["items"]
    anchors = {section["location"].partition("#")[2] for section in sections}
    titles = {section["title"].removeprefix("<code>").removesuffix("</code>") for section in sections}
    assert {f"raftsched.client.{name}" for name in client.__all__} <= anchors
    assert {
        "raftsched.client.Client.create",
        "raftsched.client.App.task",
        "raftsched.client.App.sender",
    } <= anchors
    assert "raftsched.client.Context.astep" in anchors
    assert {f"{route.verb} {route.path}" for route in ROUTES} <= titles
    assert {"raftsched token create", "Node settings", "Metrics reference", "Architecture"} <= titles

    texts = {section["title"]: section["text"] for section in sections}
    assert "concurrency_key" in texts["raftsched.client.JobSpec"]
    assert "retryable" not in texts["raftsched.client.JobNotFound"]
    assert [title for title, text in texts.items() if "Internal to" in text] == []
    # The search ranks first the titles that begin with the word.
    best = {one["location"].partition("#")[0] for one in sections if one["title"].lower().startswith("retry")}
    assert "retries.html" in best, 'docs/retries.md needs a heading that begins with "Retry"'
    assert not any(page.startswith("reference/") for page in best)


def test_the_home_page_shows_the_first_job_of_the_readme() -> None:
    assert code_blocks(ROOT / "docs" / "README.md", "python") == code_blocks(ROOT / "README.md", "python")[:1]


def test_the_committed_references_match_the_source(tmp_path: Path) -> None:
    run_python("docs/site/committed_references.py", tmp_path)
    fresh, committed = (
        {page.name: page.read_text() for page in one.iterdir()} for one in (tmp_path, ROOT / "docs" / "reference")
    )
    assert fresh == committed, "run docs/build"


def test_only_real_settings_are_described() -> None:
    assert SETTINGS_WITHOUT_OPTION.keys() <= {".".join(keys) for keys, _ in VARIABLES.values()}


@pytest.mark.parametrize("key", [key for key, described in SETTINGS_WITHOUT_OPTION.items() if described.default])
def test_a_documented_default_is_the_real_default(key: str, tmp_path: Path) -> None:
    def config_with(line: str) -> Any:
        required = 'node_id = 1\ndata_dir = "data"\nlisten = "127.0.0.1:7100"\n'
        mail = 'alerts.smtp.server = "mail.example.com:587"\nalerts.smtp.sender = "jobs@example.com"\n'
        (tmp_path / "node.toml").write_text(required + mail + line)
        return node_config(read_settings_file(tmp_path / "node.toml"))

    assert config_with(f"{key} = {SETTINGS_WITHOUT_OPTION[key].default}") == config_with("")
