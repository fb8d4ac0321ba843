"""The manual builds as a site without a warning, and its generated references match the source."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftsched import client
from raftsched.api.http.routes import ROUTES
from raftsched.cli.node.setting_help import SETTINGS_WITHOUT_OPTION
from raftsched.cli.node.settings import VARIABLES, node_config, read_settings_file
from tests.unit.pages import ROOT


def run_python(*arguments: object) -> None:
    done = subprocess.run([sys.executable, *map(str, arguments)], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_site_builds_strictly_and_its_search_covers_every_reference(tmp_path: Path) -> None:
    run_python("docs/site/build.py", tmp_path)
    sections = json.loads((tmp_path / "site" / "search.json").read_text())["items"]
    anchors = {section["location"].partition("#")[2] for section in sections}
    titles = {section["title"].removeprefix("<code>").removesuffix("</code>") for section in sections}
    assert {f"raftsched.client.{name}" for name in client.__all__} <= anchors
    assert {"raftsched.client.Client.create", "raftsched.client.JobSpec.concurrency_key"} <= anchors
    assert {f"{route.verb} {route.path}" for route in ROUTES} <= titles
    assert {"raftsched token create", "Node settings", "Metrics reference", "Architecture"} <= titles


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


def test_each_release_in_the_changelog_has_up_to_five_highlights_and_then_added_changed_and_fixed() -> None:
    _, *releases = (ROOT / "CHANGELOG.md").read_text().split("\n## ")
    assert releases
    for release in releases:
        opening, *sections = release.split("\n### ")
        titles = [section.partition("\n")[0] for section in sections]
        assert opening.count("\n- ") + opening.count("\n* ") <= 5, opening
        assert titles == [title for title in ("Added", "Changed", "Fixed") if title in titles], opening
