"""Chooses the tests of `--quick`, and orders a parallel run so that its slow tests start first."""

import os
from collections import defaultdict
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parent
UNIT = TESTS / "unit"
# Lint, format, types, layers and the manual's links.
REPOSITORY_CHECKS = (UNIT / "test_house.py", UNIT / "test_docs.py")
QUICK_FUNCTIONS_PER_FILE = 5


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="check the repository, and sample every file of unit tests")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    return True if config.getoption("quick") and collection_path.parent == TESTS and collection_path != UNIT else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("quick"):
        chosen = quick_sample(items)
        config.hook.pytest_deselected(items=list(set(items) - set(chosen)))
        items[:] = chosen
    items[:] = slow_first(items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))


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


def slow_first(items: list[pytest.Item], processes: int) -> list[pytest.Item]:
    """Orders the tests so that each xdist process starts with whole directories of slow tests, and ends with unit
    tests.

    xdist cuts the list into equal chunks, and an idle process steals tests from the end of another's chunk. Tests that
    wait for nodes then run concurrently with CPU-bound tests, and a directory's browser or cluster is rarely started
    twice.
    """
    directories: dict[str, list[pytest.Item]] = defaultdict(list)
    for item in items:
        directories[item.path.relative_to(TESTS).parts[0] if item.path.is_relative_to(TESTS) else ""].append(item)
    fill = directories.pop(UNIT.name, [])
    slow = sorted(directories.values(), key=len, reverse=True)
    ordered: list[pytest.Item] = []
    end = 0
    for chunk in range(processes):
        end += (len(items) - end) // (processes - chunk)
        ordered += [item for directory in slow[chunk::processes] for item in directory]
        unfilled = max(0, end - len(ordered))
        ordered += fill[:unfilled]
        del fill[:unfilled]
    return ordered + fill
