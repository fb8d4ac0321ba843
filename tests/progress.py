"""A pytest plugin that shows a parallel run's progress as a line at intervals, and names each failure at once.

pytest's letter for each test would fill pages, and would not say which test has failed before the run ends.
"""

import os
import time
from collections.abc import Generator

import pytest

LINE_EVERY_S = 20.0


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("forks") and config.getoption("verbose") <= 0:
        config.pluginmanager.register(Progress(config))


class Progress:
    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._pid = os.getpid()
        self._began_s = self._shown_s = time.monotonic()
        self._total = self._finished = 0
        self._failed: set[str] = set()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._total = len(session.items)
        self._config.pluginmanager.get_plugin("terminalreporter")._show_progress_info = False

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self) -> Generator[None, tuple[str, str, object], tuple[str, str, object]]:
        category, _letter, word = yield
        return category, "", word

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if os.getpid() != self._pid:
            # The parent gets the same report.
            return
        if report.failed:
            self._failed.add(report.nodeid)
            crash = getattr(report.longrepr, "reprcrash", None)
            first_line = (crash.message if crash else report.longreprtext).partition("\n")[0]
            self._show(f"FAILED {report.nodeid} - {first_line[:200]}", red=True)
        self._finished += report.when == "teardown"
        if time.monotonic() >= self._shown_s + LINE_EVERY_S:
            self._show(f"{self._finished:,} of {self._total:,} tests finished, {len(self._failed)} failed")

    def _show(self, text: str, red: bool = False) -> None:
        self._shown_s = time.monotonic()
        minutes, seconds = divmod(int(self._shown_s - self._began_s), 60)
        terminal = self._config.get_terminal_writer()
        terminal.line(f"{minutes:3}:{seconds:02}  {text}", red=red)
        terminal.flush()
