"""All files have one version, and a release is refused unless the checkout, the changelog and the tags agree."""

import shutil
from pathlib import Path

import pytest

from tests.artifacts.build import obstacles
from tests.artifacts.version import PLACES, ROOT, rewritten, set_version, version_in
from tests.programs import require_program
from tests.released.releases import output_of

VERSION = version_in(ROOT)


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The files that have the version."""
    for name in PLACES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


def test_every_file_has_the_version_of_the_project() -> None:
    assert not list(rewritten(ROOT, VERSION)), f"run .ci/version {VERSION}"


def test_a_new_version_changes_nothing_else(copy: Path) -> None:
    set_version(copy, "10.20.30")
    assert version_in(copy) == "10.20.30"
    assert rewritten(copy, VERSION) == {name: (ROOT / name).read_text() for name in PLACES}


@pytest.mark.parametrize("version", ["", "1.2", "v1.2.3", "1.2.3rc1", "1.02.3"])
def test_a_version_that_some_ecosystem_would_respell_is_refused(version: str) -> None:
    with pytest.raises(SystemExit, match="three numbers"):
        rewritten(ROOT, version)


def test_no_file_changes_if_one_has_lost_its_version(copy: Path) -> None:
    (copy / "cluster/image/Dockerfile").write_text("")
    with pytest.raises(SystemExit, match="Dockerfile has no version"):
        set_version(copy, "10.20.30")
    assert version_in(copy) == VERSION


def test_each_obstacle_to_a_release_is_named(copy: Path) -> None:
    def git(*arguments: str) -> None:
        identity = "-c", "user.name=test", "-c", "user.email=test@invalid"
        output_of("env", "GIT_CONFIG_GLOBAL=/dev/null", require_program("git"), *identity, *arguments, cwd=copy)

    def commit(changelog: str) -> None:
        (copy / "CHANGELOG.md").write_text(f"# Changelog\n\n{changelog}\n")
        git("add", ".")
        git("commit", "--message=change")

    def obstacle() -> str:
        (only,) = obstacles(copy, is_draft=False)
        return only

    git("init")
    commit("## 0.0.1")
    assert f"must be {VERSION}" in obstacle()
    commit(f"## {VERSION}\n\nThis version is not released yet.")
    assert "--draft" in obstacle()
    assert obstacles(copy, is_draft=True) == []
    commit(f"## {VERSION}")
    git("tag", f"v{VERSION}")
    git("tag", f"clients/go/v{VERSION}")
    assert obstacles(copy, is_draft=False) == []
    git("tag", "clients/go/v0.0.1")
    assert "clients/go/v0.0.1" in obstacle()
    (copy / "cluster/image/Dockerfile").write_text("# localhost/raftsched:0.0.1")
    commit(f"## {VERSION}")
    assert "Dockerfile has another version" in obstacle()
    set_version(copy, VERSION)
    assert "M cluster/image/Dockerfile" in obstacle()
