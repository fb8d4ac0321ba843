"""A pytest plugin that ends a run of several directories with the wall time and the CPU time of each."""

from collections import Counter
from collections.abc import Generator
from contextlib import suppress

import psutil
import pytest


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Times())


def directory_of(nodeid: str) -> str:
    """Returns the test's row in the report. Each layer of the unit tests has its own."""
    parts = nodeid.partition("::")[0].split("/")[:-1]
    return "/".join(parts[: 3 if "unit" in parts else 2])


def used_cpu_s() -> float:
    """Returns the CPU time of this process and its descendants, living or ended. Orphans are not counted."""
    total_s, own = 0.0, psutil.Process()
    for process in (own, *own.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s


class Times:
    """Measures CPU time only when a process enters and leaves a directory, since listing its descendants is slow.

    The difference travels in the last test's report, as `cpu_s`, so that it reaches the parent of a parallel run.
    """

    def __init__(self) -> None:
        self._cpu_at_entry_s: float | None = None
        self._is_leaving = False
        self._tests: Counter[str] = Counter()
        self._wall_s: Counter[str] = Counter()
        self._cpu_s: Counter[str] = Counter()

    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if self._cpu_at_entry_s is None:
            self._cpu_at_entry_s = used_cpu_s()
        self._is_leaving = nextitem is None or directory_of(nextitem.nodeid) != directory_of(item.nodeid)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown" and self._is_leaving:
            report.cpu_s, self._cpu_at_entry_s = used_cpu_s() - self._cpu_at_entry_s, None
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        directory = directory_of(report.nodeid)
        self._tests[directory] += report.when == "setup"
        self._wall_s[directory] += report.duration
        self._cpu_s[directory] += getattr(report, "cpu_s", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if len(self._tests) < 2:
            return
        columns = (self._tests, self._wall_s, self._cpu_s)
        terminalreporter.section("time by directory, summed over all processes")
        terminalreporter.line(f"{'tests':>8}{'wall s':>8}{'CPU s':>8}")
        for directory, _ in self._cpu_s.most_common():
            terminalreporter.line("".join(f"{column[directory]:8.0f}" for column in columns) + f"  {directory}")
        terminalreporter.line("".join(f"{column.total():8.0f}" for column in columns) + "  total")
