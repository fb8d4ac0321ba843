"""Replicas compute the same state under the lowest and the highest supported NumPy."""

import pytest

from tests.released.numpy_versions import differences


@pytest.mark.soak
def test_the_version_of_numpy_changes_no_digest_and_no_row() -> None:
    assert not list(differences(seeds=3))
