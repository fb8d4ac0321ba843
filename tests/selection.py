"""A pytest plugin that chooses the suites of a run, and ends the run by naming those that it has left out.

A run that names no suite has the short one. But if it picks tests in pytest's own ways, it picks them from all suites:
by `-k`, `-m`, `--lf`, a path, or the directory in which it starts.
"""

from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.changes import changed_paths, changed_tests, touched_suites
from tests.suites import SHORT, SUITES, USUAL_MARKS, Suite, suite_of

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
    group = parser.getgroup("suites", f"suites, which are named instead of paths: {', '.join(SUITES)}")
    group.addoption("--all", action="store_true", help="run every suite, as CI does")
    group.addoption("--changed", action="store_true", help="add the suites and tests that uncommitted changes touch")
    group.addoption("--since", metavar="COMMIT", help="like --changed, for all changes since this commit")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "suite(name): belongs to this suite of tests/suites.py, whatever its path")
    options, root = config.option, config.rootpath
    if options.help:
        return
    suites, paths = _suites_and_paths(options.file_or_dir)
    changed: set[Path] = set()
    if options.changed or options.since:
        files = changed_paths(root, options.since or "HEAD")
        suites |= {SHORT, *touched_suites(files)}
        changed = {root / path for path in changed_tests(root, files)}
    if suites and paths:
        raise pytest.UsageError(f"give either suites and --changed, or paths such as {paths[0]}; -k narrows both")
    if suites or (options.all and not paths):
        config.args = [str(root / path) for path in config.getini("testpaths") or ["."]]
    elif config.invocation_params.dir != root:
        paths = config.args
    is_picked = options.keyword or options.markexpr not in USUAL_MARKS or options.soak or getattr(options, "lf", False)
    is_partial = bool(paths or is_picked)
    if options.all or (is_partial and not suites):
        suites = set(SUITES.values())
    config.stash[SELECTION] = Selection(suites or {SHORT}, is_partial, changed)


def _suites_and_paths(arguments: list[str]) -> tuple[set[Suite], list[str]]:
    paths = [argument for argument in arguments if argument not in SUITES]
    for path in paths:
        if path.isidentifier() and not Path(path).exists():
            raise pytest.UsageError(f"{path} is neither a path nor a suite; the suites are {', '.join(SUITES)}")
    return {SUITES[argument] for argument in arguments if argument in SUITES}, paths


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    chosen = set(filter(config.stash[SELECTION].has, items))
    if config.getoption("lf", False):
        # If no recorded failure exists any more, pytest would run every test. A failed import is recorded as its file.
        failed = config.cache.get("cache/lastfailed", {}).keys()
        chosen = {item for item in chosen if not failed.isdisjoint((item.nodeid, item.nodeid.partition("::")[0]))}
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = sorted(filter(chosen.__contains__, items), key=lambda item: not item.nodeid.startswith(_FIRST))


def pytest_report_header(config: pytest.Config) -> str:
    return "suites: " + ", ".join(name for name, suite in SUITES.items() if suite in config.stash[SELECTION].suites)


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    selection = config.stash[SELECTION]
    if selection.is_partial:
        return
    terminalreporter.section("suites not run; use tests/run NAME, --changed or --all")
    for suite in SUITES.values():
        if suite not in selection.suites:
            terminalreporter.line(f"{suite.name:14}{suite.about}")
    terminalreporter.line(f"{'--soak':14}the long scenarios and further seeds of every suite, which not even --all has")
