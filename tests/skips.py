"""A pytest plugin for skipped tests: a local run ends with a list of them by reason, and in CI each one fails."""

import os
from collections import Counter, defaultdict
from collections.abc import Generator
from typing import TypeVar

import pytest

from tests import programs
from tests.suites import SHORT, suite_of

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """The short suite must skip nothing on a machine that has only Python. That is checked on every machine."""
    programs.is_in_short_suite = suite_of(item) is SHORT and not item.get_closest_marker("soak")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _refuse_skip_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _refuse_skip_in_ci((yield))


def _refuse_skip_in_ci(report: Report) -> Report:
    """With CI set, a skipped test or module fails: a green run must mean that every test ran."""
    if report.skipped and os.environ.get("CI") and isinstance(report.longrepr, tuple):
        path, line, reason = report.longrepr
        report.outcome, report.longrepr = "failed", f"{path}:{line}: CI is set, so no test may be skipped. {reason}"
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    files_by_reason: dict[str, Counter[str]] = defaultdict(Counter)
    for report in terminalreporter.stats.get("skipped", ()):
        *_, reason = report.longrepr
        files_by_reason[reason.removeprefix("Skipped: ")][report.nodeid.partition("::")[0]] += 1
    if files_by_reason:
        terminalreporter.section("skipped; CONTRIBUTING.md lists what the tests need")
    for reason, files in sorted(files_by_reason.items()):
        terminalreporter.line(reason)
        for file, count in sorted(files.items()):
            terminalreporter.line(f"    {count:3} in {file}")
