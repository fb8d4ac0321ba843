"""A pytest plugin that chooses the suites of a run, and ends the run by naming those that it has left out.

A run that names no suite has the short one. But if it picks tests in pytest's own ways, by path, `-k`, `-m` or `--lf`,
it picks them from all suites.
"""

from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.changes import changed_paths, changed_tests, touched_suites
from tests.suites import SHORT, SUITES, Suite, suite_of

# The mark expression in pyproject.toml.
_USUAL_MARKS = ("", "not soak")
# These have lint and types, which fail most often, and whose longest test must not begin last.
_FIRST = "tests/unit/test_house.py"


@dataclass(frozen=True)
class Selection:
    suites: set[Suite]
    # Whether pytest's own options pick only a part of those suites.
    is_partial: bool
    # The files and directories of changed tests, which run whatever their suite.
    changed: set[Path] = field(default_factory=set)

    def has(self, item: pytest.Item) -> bool:
        return suite_of(item) in self.suites or not self.changed.isdisjoint((item.path, *item.path.parents))


SELECTION = pytest.StashKey[Selection]()


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("suites", f"suites, which may be named like paths: {', '.join(SUITES)}")
    group.addoption("--all", action="store_true", help="run every suite, as CI does")
    group.addoption("--changed", action="store_true", help="add the suites and tests that uncommitted changes touch")
    group.addoption("--since", metavar="COMMIT", help="like --changed, for all changes since this commit")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "suite(name): belongs to this suite of tests/suites.py, whatever its path")
    options, root = config.option, config.rootpath
    suites, has_paths = _take_suite_names(config)
    is_partial = bool(has_paths or options.keyword or options.markexpr not in _USUAL_MARKS or getattr(options, "lf", 0))
    changed: set[Path] = set()
    if options.changed or options.since:
        paths = changed_paths(root, options.since or "HEAD")
        suites |= {SHORT, *touched_suites(paths)}
        changed = {root / path for path in changed_tests(root, paths)}
    if options.all or options.soak or (is_partial and not suites):
        suites = set(SUITES.values())
    config.stash[SELECTION] = Selection(suites or {SHORT}, is_partial or options.soak, changed)


def _take_suite_names(config: pytest.Config) -> tuple[set[Suite], bool]:
    """Removes the names of suites from the arguments. Returns those suites, and whether any paths were given."""
    given = config.getoption("file_or_dir")
    if not given:
        return set(), False
    paths = [argument for argument in given if argument not in SUITES]
    for path in paths:
        if path.isidentifier() and not Path(path).exists():
            raise pytest.UsageError(f"{path} is neither a path nor a suite; the suites are {', '.join(SUITES)}")
    config.args = paths or [str(config.rootpath / "tests")]
    return {SUITES[argument] for argument in given if argument in SUITES}, bool(paths)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    chosen = set(filter(config.stash[SELECTION].has, items))
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = sorted(filter(chosen.__contains__, items), key=lambda item: not item.nodeid.startswith(_FIRST))


def pytest_report_header(config: pytest.Config) -> str:
    return "suites: " + ", ".join(name for name, suite in SUITES.items() if suite in config.stash[SELECTION].suites)


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    selection = config.stash[SELECTION]
    if selection.is_partial:
        return
    if left_out := [suite for suite in SUITES.values() if suite not in selection.suites]:
        terminalreporter.section("suites not run; use tests/run NAME, --changed or --all")
        for suite in left_out:
            terminalreporter.line(f"{suite.name:14}{suite.about}")
