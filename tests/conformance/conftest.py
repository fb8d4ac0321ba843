"""Fixtures for the command of the suite's program in each language, for fake nodes, and for a real node."""

import contextlib
import functools
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from raftsched.client import Client
from raftsched.model import levels
from tests.cluster.harness import Cluster
from tests.conformance import builds
from tests.conformance.flows.directed import World
from tests.conformance.running import running
from tests.conformance.worker_cluster import StartCluster, WorkerCluster
from tests.waiting import DEADLINE_S, until

_command = functools.cache(builds.command)
_interpreter = functools.cache(builds.interpreter)


# Python needs no build, so its cases are in the short suite. A mark on the test function takes precedence.
@pytest.fixture(scope="session", params=[pytest.param("python", marks=pytest.mark.suite("short")), *builds.SDKS])
def language(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def sdk(language: str) -> list[str]:
    return _command(language)


@pytest.fixture
def worker(sdk: list[str]) -> list[str]:
    return [*sdk, "worker"]


@pytest.fixture
def interpreter(language: str) -> list[str]:
    return _interpreter(language)


@pytest.fixture(scope="session")
def programs() -> dict[str, list[str]]:
    """The command of each language, for a scenario in which the languages work together."""
    return {language: _command(language) for language in builds.LANGUAGES}


@pytest.fixture
def start_cluster(worker: list[str], tmp_path: Path) -> StartCluster:
    @contextlib.asynccontextmanager
    async def connected(
        nodes: int = 1, variables: dict[str, str] | None = None, **timing: int
    ) -> AsyncIterator[WorkerCluster]:
        async with WorkerCluster(nodes, **timing) as cluster:
            cluster.cluster_id, cluster.gate = "ours", tmp_path / "gate"
            async with running(worker, cluster.addresses, **variables or {}) as cluster.program:
                await cluster.until(lambda: len(cluster.connections) == nodes)
                await cluster.until(cluster.has_initial_credit)
                yield cluster

    return connected


@pytest.fixture(scope="package")
def node(one_node: Cluster) -> str:
    """The address of a cluster of one node."""
    return one_node.addresses[1]


@pytest.fixture
async def world(node: str) -> AsyncIterator[World]:
    async with Client([node], timeout_s=DEADLINE_S) as client:
        yield World(client, node)


@pytest.fixture
def own_node(tmp_path: Path) -> Iterator[Cluster]:
    """The metrics name only the first few methods that a node serves, so a shared node may lack those of a flow."""
    with Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=10_000).running() as cluster:
        until(lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, "the highest level")
        yield cluster


# With a wider scope, the idle node would use CPU time during all later tests of this process.
@pytest.fixture(scope="package")
def one_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("conformance") / "cluster", nodes=1, session_ttl_ms=10_000)
    try:
        cluster.start()
        until(lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, "the highest level")
        yield cluster
    finally:
        cluster.close()
