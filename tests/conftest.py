"""Settings for all tests: the plugins of the runner, seeded examples, and a clean environment."""

import os
import signal

import pytest
from hypothesis import settings

from raftsched.client.transport import fork_support

pytest_plugins = [
    f"tests.{name}" for name in ("leaks", "parallel", "progress", "selection", "skips", "soak", "time_limits", "times")
]

# Property tests are seeded and have no deadlines. `--hypothesis-profile default` tries new examples.
settings.load_profile("ci")

# Under nohup, the programs that tests start would inherit an ignored SIGHUP. A handler is not inherited.
if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)


@pytest.fixture(scope="session", autouse=True)
def _grpc_without_fork_support() -> None:
    """This starts gRPC's threads, so it must not happen before a parallel run has forked."""
    fork_support.turn_off_fork_support()
    fork_support.start_grpc()
    # The warning would appear in the log of whichever test forks first.
    fork_support._has_warned = True


@pytest.fixture(scope="session", autouse=True)
def _own_state_directory(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Shell workers that tests kill must leave no records in the user's home."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))
