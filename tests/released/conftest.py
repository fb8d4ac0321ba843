"""Fixtures of the tests with nodes of several releases."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.conftest import pytest_runtest_makereport  # noqa: F401  shows the logs of a failed test
from tests.released.mixed import MixedCluster
from tests.released.releases import PREVIOUS, Released


@pytest.fixture
def release() -> Released:
    """The earlier release that a test uses: the previous one, unless the test is parametrized with `release`."""
    return PREVIOUS


@pytest.fixture
def old(release: Released) -> str:
    """The interpreter with the earlier release."""
    return release.python


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MixedCluster]:
    """Three nodes that have not started. An indirect parameter gives further arguments for `Cluster`."""
    with closing(MixedCluster(tmp_path / "cluster", **getattr(request, "param", {}))) as made:
        yield made
