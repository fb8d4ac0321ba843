"""Replicas compute the same state under the lowest and the highest supported NumPy."""

import pytest

from tests.released.numpy_versions import differences
from tests.released.releases import PREVIOUS, scenario_logs


@pytest.mark.soak
def test_the_version_of_numpy_changes_no_digest_and_no_row() -> None:
    """The previous release's logs include those of every earlier level."""
    logs = list(scenario_logs(PREVIOUS).values())
    assert {log.level for log in logs} == set(range(1, PREVIOUS.level + 1))
    assert not list(differences(3, logs))
