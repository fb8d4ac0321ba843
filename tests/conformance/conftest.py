"""Fixtures for the command of the suite's program in each language, and for a real node."""

from collections.abc import Iterator

import pytest

from raftsched.model import levels
from tests.cluster.harness import Cluster
from tests.conformance import builds
from tests.waiting import until


@pytest.fixture(scope="session", params=builds.LANGUAGES)
def worker(request: pytest.FixtureRequest) -> list[str]:
    return [*builds.command(request.param), "worker"]


@pytest.fixture(scope="session", params=builds.SDKS)
def sdk(request: pytest.FixtureRequest) -> list[str]:
    return builds.command(request.param)


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a cluster of one node."""
    cluster = Cluster(tmp_path_factory.mktemp("conformance") / "cluster", nodes=1, session_ttl_ms=10_000)
    try:
        cluster.start()
        until(lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, "the highest level")
        yield cluster.addresses[1]
    finally:
        cluster.close()
