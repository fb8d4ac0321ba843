"""The Go module passes its own tests, its README's examples compile, and it installs without a clone."""

import re
import shutil
from pathlib import Path

import pytest

from tests.conformance import builds
from tests.conformance.builds import shell
from tests.conformance.running import running
from tests.unit.pages import ROOT, code_blocks

README = ROOT / "clients" / "go" / "README.md"
# The examples after the quick start leave out their imports.
EXAMPLE_IMPORTS = (
    "context encoding/json errors log os os/exec os/signal syscall testing time raftsched raftsched/raftschedv1"
    " google.golang.org/protobuf/types/known/timestamppb"
)


@pytest.fixture(scope="module")
def repository(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A git repository with the module. Its commit depends only on the files, so Go's caches serve repeated runs."""
    directory = tmp_path_factory.mktemp("host") / "raftsched.git"
    shutil.copytree(builds.go_project().parent / "clone", directory)
    identity = {"NAME": "test", "EMAIL": "test@example.com", "DATE": "2020-01-01T00:00:00Z"}
    variables = {f"GIT_{role}_{key}": value for role in ("AUTHOR", "COMMITTER") for key, value in identity.items()}
    shell("git init -b main && git add . && git commit --no-gpg-sign -m module", directory, **variables)
    return directory


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project with the quick start, in which the module is installed."""
    for name in ("go.mod", "go.sum", "main.go"):
        shutil.copy(builds.go_project() / name, tmp_path)
    return tmp_path


@pytest.mark.cluster
def test_the_tests_of_the_module_pass(node: str) -> None:
    printed = shell("go test -v -vet=off -count=1 -timeout=2m raftsched", builds.go_project(), TEST_NODE=node)
    assert set(re.findall(r"^--- (\w+)", printed, re.MULTILINE)) == {"PASS"}


def test_the_examples_of_the_readme_compile(project: Path) -> None:
    imports = [f'import "{name}"' for name in EXAMPLE_IMPORTS.split()]
    (project / "readme_test.go").write_text("\n".join(["package main", *imports, *code_blocks(README, "go")[1:]]))
    assert "--- PASS: TestWelcome" in shell("go test -v -vet=off .", project)


@pytest.mark.cluster
@pytest.mark.parametrize("source", ["git.example.com", "third_party"])
def test_the_module_installs_without_a_clone(source: str, repository: Path, node: str, tmp_path: Path) -> None:
    (commands,) = (block for block in code_blocks(README, "sh") if source in block)
    commands = commands.replace("/path/to/the/clone", str(repository))
    # The checksums save lookups of the dependencies.
    for name in ("go.sum", "main.go"):
        shutil.copy(builds.go_project() / name, tmp_path)
    printed = shell(
        f"go mod init hello\n{commands}\ngo list -m raftsched\ngo run .",
        tmp_path,
        RAFTSCHED_NODES=node,
        # Git reads the README's address from the local repository, and cannot use the network.
        GIT_CONFIG_COUNT="3",
        GIT_CONFIG_KEY_0=f"url.{repository.parent.as_uri()}/.insteadOf",
        GIT_CONFIG_VALUE_0="https://git.example.com/",
        GIT_CONFIG_KEY_1="protocol.allow",
        GIT_CONFIG_VALUE_1="never",
        GIT_CONFIG_KEY_2="protocol.file.allow",
        GIT_CONFIG_VALUE_2="always",
    )
    origin, greeting = printed.splitlines()
    assert source in origin
    assert greeting == "hello, Ada"


@pytest.mark.cluster
async def test_a_program_for_the_first_module_still_works(project: Path, node: str) -> None:
    shutil.copy(builds.PROGRAMS / "released_0_3_0.go", project / "main.go")
    shell("go build -o program .", project)
    async with running([str(project / "program"), "worker"], [node]):
        # The tour ends with an invalid call.
        printed = shell("! timeout 120 ./program tour default", project, RAFTSCHED_NODES=node)
    assert printed.splitlines()[:4] == ["sum 5", "same true", "workflow hi!", "failed true 2"]
    assert printed.splitlines()[-1] == "error INVALID_FIELD job.handler"
