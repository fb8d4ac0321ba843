"""Decides whether a commit can be released, and builds its artifacts."""

import hashlib
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.artifacts.version import rewritten, version_in
from tests.conformance.builds import shell
from tests.containers.tools import tools
from tests.released.releases import output_of

UNRELEASED = "not released yet"


@dataclass(frozen=True)
class Artifacts:
    """The files of a release. Each ecosystem has a directory, since npm and Helm give their packages the same name."""

    directory: Path
    version: str

    def wheel(self, distribution: str) -> Path:
        return self.directory / "python" / f"{distribution.replace('-', '_')}-{self.version}-py3-none-any.whl"

    @property
    def npm_package(self) -> Path:
        return self.directory / "npm" / f"raftsched-{self.version}.tgz"

    @property
    def chart(self) -> Path:
        return self.directory / "helm" / f"raftsched-{self.version}.tgz"

    @property
    def go_module(self) -> Path:
        return self.directory / "go" / f"raftsched-go-{self.version}.tar.gz"


def obstacles(root: Path, *, is_draft: bool) -> list[str]:
    """Returns the reasons not to release this checkout. A draft's changelog may say that it is unreleased."""
    version = version_in(root)
    found = [f"{name} has another version: run .ci/version {version}" for name in rewritten(root, version)]
    if changes := output_of("git", "status", "--porcelain", "--untracked-files=normal", cwd=root):
        found.append(f"commit or remove these changes:\n{changes.rstrip()}")
    _, _, entries = (root / "CHANGELOG.md").read_text(encoding="utf-8").partition("\n## ")
    heading, _, entry = entries.partition("\n## ")[0].partition("\n")
    if heading != version:
        found.append(f"the first entry of CHANGELOG.md must be {version}, and not {heading!r}")
    elif UNRELEASED in entry and not is_draft:
        found.append(f"CHANGELOG.md says that {version} is {UNRELEASED}: remove that sentence, or pass --draft")
    tags = output_of("git", "tag", "--points-at=HEAD", "--list", "v*", "clients/go/v*", cwd=root).split()
    return found + [f"the tag {tag} is not of {version}" for tag in tags if tag.rpartition("/")[2] != f"v{version}"]


def build(source: Path, artifacts: Artifacts) -> None:
    """Builds from `source`, a clone that this function changes."""
    for project in (source, source / "clients" / "python"):
        # uv builds the source archive first, and the wheel from that archive.
        options = "--no-create-gitignore", "--build-constraints", source / ".ci" / "constraints.txt"
        output_of(sys.executable, "-m", "uv", "build", *options, "--out-dir", artifacts.directory / "python", project)

    for path in (artifacts.npm_package, artifacts.chart, artifacts.go_module):
        path.parent.mkdir()
    typescript, chart = source / "clients" / "typescript", source / "cluster" / "helm" / "raftsched"
    for directory in (typescript, chart):
        shutil.copy(source / "LICENSE", directory)
    shell('npm pack --pack-destination "$INTO"', typescript, INTO=str(artifacts.npm_package.parent))
    output_of(tools("render") / "helm", "package", chart, "--destination", artifacts.chart.parent)
    archive = "git", "archive", "--prefix=raftsched/", "--add-file=LICENSE"
    output_of(*archive, "--output", artifacts.go_module, "HEAD:clients/go", cwd=source)


def write_checksums(directory: Path) -> None:
    """Writes SHA256SUMS, for `sha256sum --check`."""
    files = sorted(path for path in directory.rglob("*") if path.is_file())
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.relative_to(directory)}\n" for path in files]
    (directory / "SHA256SUMS").write_text("".join(lines))
