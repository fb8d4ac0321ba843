"""A pytest plugin that gives each test a time limit, which ends it if it hangs."""

import pytest

from tests.parallel import CPU_BOUND
from tests.waiting import TIMEOUT_SCALE

# The limits include a test's fixtures, which may have to download a program first.
TIME_LIMIT_S = 600 * TIMEOUT_SCALE
# For soak tests, and for CPU-bound tests, whose low priority leaves them a twentieth of a core on a busy machine.
LONG_TIME_LIMIT_S = 3_600 * TIMEOUT_SCALE


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("timeout") is None:
        for item in (one for one in items if not one.get_closest_marker("timeout")):
            is_slow = item.get_closest_marker("soak") or item.nodeid.startswith(CPU_BOUND)
            item.add_marker(pytest.mark.timeout(LONG_TIME_LIMIT_S if is_slow else TIME_LIMIT_S))
