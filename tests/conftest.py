"""Settings for all tests: seeded examples, and a time limit for each test."""

import os
import signal

import pytest
from hypothesis import settings

from tests.grpc_forks import disable_fork_support
from tests.waiting import TIMEOUT_SCALE

pytest_plugins = [f"tests.{name}" for name in ("leaks", "parallel", "progress", "selection", "skips", "soak", "times")]

# These limits end a test that hangs. They include its fixtures, which may have to download a program first.
TIME_LIMIT_S = 600 * TIMEOUT_SCALE
SOAK_TIME_LIMIT_S = 3_600 * TIMEOUT_SCALE

# Property tests are seeded and have no deadlines. `--hypothesis-profile default` tries new examples.
settings.load_profile("ci")

# Under nohup, the programs that tests start would inherit an ignored SIGHUP. A handler is not inherited.
if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)


@pytest.fixture(scope="session", autouse=True)
def _grpc_without_fork_support() -> None:
    """This starts gRPC's threads, so it must not happen before a parallel run has forked."""
    disable_fork_support()


@pytest.fixture(scope="session", autouse=True)
def _own_state_directory(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Shell workers that tests kill must leave no records in the user's home."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("timeout") is None:
        for item in items:
            item.add_marker(pytest.mark.timeout(SOAK_TIME_LIMIT_S if item.get_closest_marker("soak") else TIME_LIMIT_S))
