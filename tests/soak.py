"""A pytest plugin for `--soak`, which runs for hours: it prints each failure at once, and the run can be resumed."""

import os

import pytest

from tests.suites import USUAL_MARKS

# This is set before the test modules are imported.
_is_soak_run = False


def seeds(default: int, total: int, *, first: int = 0) -> list[object]:
    """Returns `total` consecutive seeds for `parametrize`. All but the first `default` make soak tests."""
    return [pytest.param(first + at, marks=pytest.mark.soak if at >= default else ()) for at in range(total)]


def examples(default: int, *, soak: int = 0) -> int:
    """Returns `max_examples` for a costly property test.

    `--soak` runs the property tests too, with `soak` examples, or else five times as many.
    """
    return (soak or 5 * default) if _is_soak_run else default


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--soak", action="store_true", help="run the soak tests, and print failures as they happen")
    parser.addoption("--resume", action="store_true", help="with --soak: leave out the tests that have already passed")


def pytest_configure(config: pytest.Config) -> None:
    global _is_soak_run
    if _is_soak_run := config.getoption("soak"):
        own = config.option.markexpr
        config.option.markexpr = "soak or hypothesis" if own in USUAL_MARKS else f"(soak or hypothesis) and ({own})"
        config.pluginmanager.register(Soak(config))
    elif config.getoption("resume"):
        raise pytest.UsageError("--resume needs --soak")


class Soak:
    """Appends the id of each passed test to a file, which therefore survives a killed run."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._pid = os.getpid()
        self._file = config.cache.mkdir("soak") / "passed"
        self._file.touch()
        # The tests that failed or were skipped in any phase.
        self._not_passed: set[str] = set()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        passed = set(self._file.read_text().splitlines())
        if self._config.getoption("resume"):
            self._config.hook.pytest_deselected(items=[item for item in items if item.nodeid in passed])
            items[:] = [item for item in items if item.nodeid not in passed]
        elif not self._config.getoption("collectonly"):
            # Only the selected tests start afresh, so that a run of one file keeps the progress of a whole run.
            self._file.write_text("".join(f"{nodeid}\n" for nodeid in passed - {item.nodeid for item in items}))

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if os.getpid() != self._pid:
            # The parent of a parallel run gets the same report.
            return
        if not report.passed:
            self._not_passed.add(report.nodeid)
        if report.failed:
            terminal = self._config.get_terminal_writer()
            terminal.line()
            terminal.sep("_", f"FAILED {report.nodeid}", red=True)
            report.toterminal(terminal)
            for title, text in report.sections:
                terminal.sep("-", title)
                terminal.line(text)
            terminal.flush()
        if report.when == "teardown" and report.nodeid not in self._not_passed:
            with self._file.open("a") as file:
                print(report.nodeid, file=file)
