"""Chooses the tests of `--quick` and `--changed`."""

from collections import defaultdict
from pathlib import Path

import pytest

from tests.changes import affected_tests, changed_paths

TESTS = Path(__file__).resolve().parent
UNIT = TESTS / "unit"
# Lint, format, types, layers and the manual's links.
REPOSITORY_CHECKS = (UNIT / "test_house.py", UNIT / "test_docs.py")
QUICK_FUNCTIONS_PER_FILE = 5
# The files and directories that `--changed` has selected.
_AFFECTED = pytest.StashKey[set[Path]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="check the repository, and sample every file of unit tests")
    parser.addoption("--changed", action="store_true", help="check the repository, and test the uncommitted changes")
    parser.addoption("--since", metavar="COMMIT", help="like --changed, for all changes since this commit")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("changed") or config.getoption("since"):
        root = config.rootpath
        affected = affected_tests(root, changed_paths(root, config.getoption("since") or "HEAD"))
        config.stash[_AFFECTED] = {*REPOSITORY_CHECKS, *(root / path for path in affected)}


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if affected := config.stash.get(_AFFECTED, None):
        is_above = collection_path.is_dir() and any(path.is_relative_to(collection_path) for path in affected)
        if not is_above and affected.isdisjoint((collection_path, *collection_path.parents)):
            return True
    return True if config.getoption("quick") and collection_path.parent == TESTS and collection_path != UNIT else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("quick"):
        chosen = quick_sample(items)
        config.hook.pytest_deselected(items=list(set(items) - set(chosen)))
        items[:] = chosen


def quick_sample(items: list[pytest.Item]) -> list[pytest.Item]:
    """Returns the repository checks, and the first case of the first few test functions in each other file.

    Files begin with their common cases. Cluster tests and property tests are left out, because they take too long.
    """
    cases: dict[Path, dict[str, pytest.Item]] = defaultdict(dict)
    for item in items:
        if item.path not in REPOSITORY_CHECKS and not any(map(item.get_closest_marker, ("cluster", "hypothesis"))):
            cases[item.path].setdefault(item.nodeid.partition("[")[0], item)
    checks = [item for item in items if item.path in REPOSITORY_CHECKS]
    return checks + [item for firsts in cases.values() for item in list(firsts.values())[:QUICK_FUNCTIONS_PER_FILE]]
