"""A pytest plugin that ends a run of several directories with the CPU time of each suite."""

import os
import time
from collections import Counter
from collections.abc import Generator
from contextlib import suppress

import psutil
import pytest

from tests.selection import SELECTION
from tests.suites import SHORT, SUITES, suite_of

DIRECTORIES_SHOWN = 5


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Times())


def row_of(item: pytest.Item) -> tuple[str, str]:
    """Returns the test's suite and directory. Each layer of the unit tests counts as a directory."""
    parts = item.nodeid.partition("::")[0].split("/")[:-1]
    return suite_of(item).name, "/".join(parts[: 3 if "unit" in parts else 2])


def used_cpu_s() -> float:
    """Returns the CPU time of this process and its descendants, living or ended. Orphans are not counted."""
    total_s, own = 0.0, psutil.Process()
    for process in (own, *own.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s


class Times:
    """Measures CPU time only when a process enters and leaves a row, since listing its descendants is slow.

    The difference travels in the last test's report, as `cpu_s`, so that it reaches the parent of a parallel run.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._cpu_at_entry_s: float | None = None
        self._is_leaving = False
        self._rows: dict[str, tuple[str, str]] = {}
        # By suite and directory.
        self._tests: Counter[tuple[str, str]] = Counter()
        self._cpu_s: Counter[tuple[str, str]] = Counter()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._rows = {item.nodeid: row_of(item) for item in session.items}
        if SHORT in session.config.stash[SELECTION].suites:
            self._cpu_s[SHORT.name, "collecting the tests"] = time.process_time()

    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if self._cpu_at_entry_s is None:
            self._cpu_at_entry_s = used_cpu_s()
        self._is_leaving = nextitem is None or self._rows[nextitem.nodeid] != self._rows[item.nodeid]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown" and self._is_leaving:
            report.cpu_s, self._cpu_at_entry_s = used_cpu_s() - self._cpu_at_entry_s, None
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when != "teardown" or os.getpid() != self._pid:
            return
        self._tests[self._rows[report.nodeid]] += 1
        self._cpu_s[self._rows[report.nodeid]] += getattr(report, "cpu_s", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if len({directory for _, directory in self._tests}) < 2:
            return
        terminalreporter.section("CPU time by suite")
        terminalreporter.line(f"{'tests':>8}{'CPU s':>8}")
        for name in SUITES:
            if tests := sum(count for (own, _), count in self._tests.items() if own == name):
                cpu_s = sum(used_s for (own, _), used_s in self._cpu_s.items() if own == name)
                terminalreporter.line(f"{tests:8}{cpu_s:8.0f}  {name}")
        terminalreporter.line(f"{self._tests.total():8}{self._cpu_s.total():8.0f}  total")
        terminalreporter.line("the costliest directories:")
        for (name, directory), used_s in self._cpu_s.most_common(DIRECTORIES_SHOWN):
            terminalreporter.line(f"{self._tests[name, directory]:8}{used_s:8.0f}  {directory} ({name})")
