"""Maps changed paths to the suites and tests that they touch, for `tests/run --changed`.

All paths are relative to the repository's root.
"""

import re
import subprocess
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.suites import INPUTS_OF_ALL, SUITES, Suite, matches

# Parsing every test file would take seconds.
_IMPORT = re.compile(r"^ *(?:import ([\w.]+)|from ([\w.]+) import (\([^)]*|.*))", re.MULTILINE)
# A module that is started or loaded by its name, or a page whose examples are run.
_QUOTED_NAME = re.compile(r'(?<=")(?:tests|bench|examples)(?:\.\w+)+|(?<=["/])[\w-]+\.md(?=")')
# The directories whose modules the tests use as their tools or their subjects. The package's are inputs of suites.
_FOLLOWED = ("tests", "bench", "examples")


def changed_paths(root: Path, commit: str) -> set[Path]:
    """Returns the files that differ from the commit, including deleted and untracked ones."""

    def listed(*arguments: str) -> set[Path]:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False)
        if done.returncode:
            raise pytest.UsageError(f"cannot list the changes since {commit}: {done.stderr}")
        return {Path(name) for name in done.stdout.split("\0") if name}

    untracked = listed("ls-files", "-z", "--others", "--exclude-standard")
    return untracked | listed("diff", "-z", "--name-only", "--no-renames", commit, "--")


def touched_suites(changed: Iterable[Path]) -> set[Suite]:
    return {suite for path in changed for suite in SUITES.values() if matches(str(path), suite.inputs + INPUTS_OF_ALL)}


def changed_tests(root: Path, changed: Iterable[Path]) -> set[Path]:
    """Returns the test files, and the directories of tests, that use the changed pages and files of `_FOLLOWED`."""
    importers = _importers(root)
    found: set[Path] = set()
    for path in changed:
        if path.is_relative_to("tests") and path.suffix != ".md":
            found |= _users(path, importers) or _nearest_tests(root, path)
        elif path.parts[0] in _FOLLOWED or path.suffix == ".md":
            found |= _users(path, importers)
    return {path for path in found if (root / path).exists()}


def _is_test(path: Path) -> bool:
    return path.match("test_*.py")


def _name(path: Path) -> str:
    """Returns the name by which other files refer to a page or a module."""
    return path.name if path.suffix == ".md" else ".".join(path.with_suffix("").parts).removesuffix(".__init__")


def _importers(root: Path) -> dict[str, set[Path]]:
    """Returns the files that import or quote each name."""
    importers = defaultdict(set)
    # An editor's lock file may be a dangling link.
    for file in (file for directory in _FOLLOWED for file in root.glob(f"{directory}/**/*.py") if file.is_file()):
        text = file.read_text()
        names = set(_QUOTED_NAME.findall(text))
        for module, package, members in _IMPORT.findall(text):
            names |= {module or package, *(f"{package}.{member}" for member in re.findall(r"\w+", members))}
        for name in names:
            importers[name].add(file.relative_to(root))
    return importers


def _users(path: Path, importers: dict[str, set[Path]]) -> set[Path]:
    """Returns the tests that are this file or import it, also indirectly. A conftest.py stands for its directory."""
    reached, new = set(), {path}
    while new:
        reached |= new
        new = {importer for one in new for importer in importers[_name(one)]} - reached
    return set(filter(_is_test, reached)) | {one.parent for one in reached if one.name == "conftest.py"}


def _nearest_tests(root: Path, path: Path) -> set[Path]:
    """Returns the test files in the closest directory around the path that has any."""
    for directory in path.parents:
        if files := {file.relative_to(root) for file in (root / directory).glob("test_*.py")}:
            return files
    # The file is at the top of tests/, with the runner and its plugins.
    return {Path("tests/unit/test_suite.py")}
