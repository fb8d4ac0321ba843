"""Maps changed paths to the tests that are most likely to notice, for `tests/run --changed`.

All paths are relative to the repository's root.
"""

import re
import subprocess
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

import pytest

PACKAGE = Path("src/raftsched")
_REPLICATED = ("released/test_golden_logs.py", "sim/test_seeds.py", "reference")
# The tests that neither mirror nor import what they check: for each prefix of a path, patterns below tests/.
FURTHER_TESTS = {
    ".ci/": ("unit/test_suite.py", "artifacts"),
    "README.md": ("unit/test_docs_examples.py",),
    "bench/": ("*/test_bench_*.py",),
    "clients/": ("conformance",),
    "clients/python/": ("unit/test_client_package.py", "cluster/test_client_distribution.py"),
    "cluster/": ("containers",),
    "docs/": ("unit/test_docs_*.py",),
    "examples/": ("unit/test_docs_examples.py",),
    "proto/": ("released/test_surface.py", "unit/api/calls", "unit/api/http"),
    "pyproject.toml": ("artifacts", "private_apis", "unit/test_package.py", "cluster/test_lowest_versions.py"),
    "src/raftsched/api/apply/": ("unit/client/tasks/test_rollouts.py",),
    "src/raftsched/api/grpc_release.py": ("private_apis",),
    "src/raftsched/celery/": ("private_apis",),
    "src/raftsched/cli/": ("released/test_surface.py",),
    "src/raftsched/client/": ("released/test_surface.py",),
    "src/raftsched/dashboard/": ("dashboard",),
    "src/raftsched/dispatch/": ("sim/test_seeds.py",),
    "src/raftsched/django/": ("cluster/test_django*.py", "private_apis"),
    "src/raftsched/inputs/": ("unit/api/calls", "unit/api/jobs", "released/test_fingerprints.py"),
    "src/raftsched/model/": _REPLICATED,
    "src/raftsched/node/": ("sim/test_seeds.py", "cluster/test_node_faults.py"),
    "src/raftsched/outbox/": ("cluster/test_outbox.py",),
    "src/raftsched/pki/": ("unit/cli/certs",),
    "src/raftsched/raft/": ("sim/test_seeds.py", "sim/test_mutants.py", "cluster/test_node_faults.py"),
    "src/raftsched/state/": _REPLICATED,
    "src/raftsched/store/": _REPLICATED,
    "tests/shop/": ("unit/django", "cluster/test_django*.py", "cluster/test_outbox.py"),
}
# Parsing every test file would take seconds.
_IMPORT = re.compile(r"^ *(?:import ([\w.]+)|from ([\w.]+) import (\([^)]*|.*))", re.MULTILINE)


def changed_paths(root: Path, commit: str) -> set[Path]:
    """Returns the files that differ from the commit, including deleted and untracked ones."""

    def listed(*arguments: str) -> set[Path]:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False)
        if done.returncode:
            raise pytest.UsageError(f"cannot list the changes since {commit}: {done.stderr}")
        return {Path(name) for name in done.stdout.split("\0") if name}

    untracked = listed("ls-files", "-z", "--others", "--exclude-standard")
    return untracked | listed("diff", "-z", "--name-only", "--no-renames", commit, "--")


def affected_tests(root: Path, changed: Iterable[Path]) -> set[Path]:
    """Returns test files and directories of tests."""
    importers = _importers(root)
    found: set[Path] = set()
    for path in changed:
        if path.is_relative_to("tests") and path.suffix != ".md":
            found |= _users(path, importers) or _nearest_tests(root, path)
        elif path.is_relative_to(PACKAGE) and path.suffix == ".py":
            found |= _nearest_tests(root, "tests/unit" / path.relative_to(PACKAGE))
            found |= {one for one in importers[_module(path)] if _is_test(one) and one.is_relative_to("tests/unit")}
        for prefix, patterns in FURTHER_TESTS.items():
            if str(path).startswith(prefix):
                found |= {one.relative_to(root) for pattern in patterns for one in root.glob(f"tests/{pattern}")}
    return {path for path in found if (root / path).exists()}


def _is_test(path: Path) -> bool:
    return path.match("test_*.py")


def _module(path: Path) -> str:
    return ".".join(path.with_suffix("").parts).removeprefix("src.").removesuffix(".__init__")


def _importers(root: Path) -> dict[str, set[Path]]:
    """Returns the files below tests/ that import each dotted name."""
    importers = defaultdict(set)
    for file in root.glob("tests/**/*.py"):
        path = file.relative_to(root)
        for module, package, names in _IMPORT.findall(file.read_text()):
            for name in (module or package, *(f"{package}.{name}" for name in re.findall(r"\w+", names))):
                importers[name].add(path)
    return importers


def _users(path: Path, importers: dict[str, set[Path]]) -> set[Path]:
    """Returns the tests that are this file or import it, also indirectly. A conftest.py stands for its directory."""
    reached, new = set(), {path}
    while new:
        reached |= new
        new = {importer for one in new for importer in importers[_module(one)]} - reached
    return set(filter(_is_test, reached)) | {one.parent for one in reached if one.name == "conftest.py"}


def _nearest_tests(root: Path, path: Path) -> set[Path]:
    """Returns the test files in the closest directory around the path that has any."""
    for directory in path.parents:
        if files := {file.relative_to(root) for file in (root / directory).glob("test_*.py")}:
            return files
    # The file is at the top of tests/, with the runner and its plugins.
    return {Path("tests/unit/test_suite.py")}
