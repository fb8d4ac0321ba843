"""Settings for all tests: seeded examples, a time limit for each test, and no skips in CI."""

import gc
import os
import signal
from collections.abc import Generator
from typing import TypeVar

import pytest
from hypothesis import settings

from tests.waiting import PATIENCE

pytest_plugins = ["tests.selection"]

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)

# These limits end a test that hangs. They include its fixtures, which may have to download a program first.
TIME_LIMIT_S = 600 * PATIENCE
SOAK_TIME_LIMIT_S = 3_600 * PATIENCE

# Property tests are seeded and have no deadlines. `--hypothesis-profile default` tries new examples.
settings.load_profile("ci")

# Under nohup, the programs that tests start would inherit an ignored SIGHUP. A handler is not inherited.
if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and collected tests live to the end. A full garbage collection would walk them all, for 0.2 s."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        # Nodes run with this threshold too.
        gc.set_threshold(20_000)
        gc.enable()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("timeout") is None:
        for item in items:
            item.add_marker(pytest.mark.timeout(SOAK_TIME_LIMIT_S if item.get_closest_marker("soak") else TIME_LIMIT_S))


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
