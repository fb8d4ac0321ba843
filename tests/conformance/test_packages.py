"""The packages in clients/ pass their linters, their stubs are up to date, and their READMEs' commands work."""

from pathlib import Path

import pytest

from tests.conformance import builds
from tests.conformance.builds import readme_commands, shell
from tests.programs import require_program
from tests.unit.pages import ROOT, code_blocks

CLIENTS = ROOT / "clients"
STATICCHECK = "honnef.co/go/tools/cmd/staticcheck@v0.8.2"
PROJECTS = {"go": builds.go_project, "typescript": builds.typescript_project}


@pytest.mark.cluster
@pytest.mark.parametrize("language", builds.SDKS)
def test_the_quick_start_runs_in_an_outside_project(language: str, node: str) -> None:
    printed = shell(readme_commands(language)[-1], PROJECTS[language](), RAFTSCHED_NODES=node)
    assert printed.splitlines()[-1] == "hello, Ada"


@pytest.mark.cluster
def test_the_java_client_compiles_and_runs(node: str, tmp_path: Path) -> None:
    require_program("javac")
    require_program("mvn")
    printed = shell("\n".join(readme_commands("java")), builds.clone_with_tools(tmp_path), RAFTSCHED_NODES=node)
    assert code_blocks(CLIENTS / "java" / "README.md", "text")[0] in printed


def test_the_committed_go_stubs_are_current(tmp_path: Path) -> None:
    builds.go_project()
    shell("clients/generate go", builds.clone_with_tools(tmp_path))
    fresh, committed = (
        {path.name: path.read_bytes() for path in (root / "clients" / "go" / "raftschedv1").iterdir()}
        for root in (tmp_path, ROOT)
    )
    stale = sorted(name for name in fresh | committed if fresh.get(name) != committed.get(name))
    assert not stale, f"run `clients/generate go`, and commit the stubs: {', '.join(stale)}"


def test_go_is_formatted_and_vetted() -> None:
    require_program("gofmt")
    assert shell(f"gofmt -d *.go {builds.PROGRAMS}/{{main,flows}}.go", CLIENTS / "go") == ""
    shell("go vet raftsched ./...", builds.go_project())


def test_typescript_is_formatted_and_linted() -> None:
    shell("npm run lint", builds.typescript_project().parent / "clone" / "clients" / "typescript")


@pytest.mark.soak
def test_staticcheck_finds_nothing_and_go_builds_for_other_systems() -> None:
    module = builds.go_project().parent / "clone" / "clients" / "go"
    shell(f"go run {STATICCHECK} . && go mod tidy -diff && GOOS=darwin go build .", module)
