"""Prints the project's version, or sets it in pyproject.toml and in every file that has to repeat it."""

import argparse
import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_NUMBER = r"(?:0|[1-9]\d*)"
_VERSION = rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}"
_IMAGE = "localhost/raftsched:"
# For each file that spells out the version, a pattern of the text before it. The first file is the source.
PLACES = {
    "pyproject.toml": '^version = "',
    "clients/java/pom.xml": r"<artifactId>raftsched-stubs</artifactId>\s+<version>",
    "clients/typescript/README.md": r"\./raftsched-",
    "clients/typescript/package-lock.json": r'"name": "raftsched",\s+"version": "',
    "clients/typescript/package.json": '^  "version": "',
    "cluster/compose/compose.yaml": _IMAGE,
    "cluster/helm/raftsched/Chart.yaml": "^(?:version|appVersion): ",
    "cluster/image/Dockerfile": _IMAGE,
    "docs/operating/containers.md": _IMAGE,
}


def version_in(root: Path) -> str:
    version: str = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
    return version


def rewritten(root: Path, version: str) -> dict[str, str]:
    """Returns the new text of each file that does not have this version yet, by its name."""
    if not re.fullmatch(_VERSION, version):
        raise SystemExit(f"the version must be three numbers, such as 1.2.0, and not {version!r}")
    changed = {}
    for name, before in PLACES.items():
        old = (root / name).read_text(encoding="utf-8")
        new, count = re.subn(f"({before}){_VERSION}", rf"\g<1>{version}", old, flags=re.MULTILINE)
        if not count:
            raise SystemExit(f"{name} has no version after {before!r}: correct PLACES in tests/artifacts/version.py")
        if new != old:
            changed[name] = new
    return changed


def set_version(root: Path, version: str) -> None:
    for name, text in rewritten(root, version).items():
        (root / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog=".ci/version", description=__doc__)
    parser.add_argument("version", nargs="?", help="the new version, such as 1.2.0")
    if (wanted := parser.parse_args().version) is not None:
        set_version(ROOT, wanted)
    print(version_in(ROOT))
