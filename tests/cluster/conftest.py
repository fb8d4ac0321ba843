"""Fixtures of the cluster tests: a cluster for a single test, a cluster that tests without faults share, databases."""

import uuid
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.harness import Cluster
from tests.mysql import MariaDb, MySql, running_mysql
from tests.postgres import Postgres, running_postgres

ClusterFactory = Callable[..., Cluster]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, Any]:
    """Shows the logs of the processes that a failed test used."""
    report = yield
    if report.failed:
        for fixture in getattr(item, "funcargs", {}).values():
            if isinstance(fixture, Cluster):
                report.sections.append(("processes", "\n".join(fixture.logs())))
    return report


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if item.path.is_relative_to(here):
            item.add_marker(pytest.mark.cluster)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A new cluster of three nodes. At teardown, the nodes must have equal digests."""
    with Cluster(tmp_path / "cluster").running() as cluster:
        yield cluster


@pytest.fixture
def single_node(tmp_path: Path) -> Iterator[Cluster]:
    """A new cluster of one node, for a test that involves no second node."""
    with Cluster(tmp_path / "cluster", nodes=1).running() as cluster:
        yield cluster


# With a wider scope, the idle nodes would use CPU time during all later tests of this process.
@pytest.fixture(scope="module")
def _module_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path_factory.mktemp("shared") / "cluster")) as cluster:
        yield cluster.start()


@pytest.fixture
def shared_cluster(_module_cluster: Cluster) -> Iterator[Cluster]:
    """Three nodes without workers, shared by the tests of a file that inject no faults.

    After each test, all nodes must be alive and have equal digests.
    """
    yield _module_cluster
    for node in _module_cluster.nodes.values():
        node.require_alive()
    _module_cluster.wait_equal_digests()


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    with running_postgres() as server:
        yield server


@pytest.fixture(scope="session")
def mysql() -> Iterator[MySql]:
    with running_mysql() as server:
        yield server


@pytest.fixture(scope="session")
def mariadb() -> Iterator[MySql]:
    with running_mysql(MariaDb) as server:
        yield server


@pytest.fixture(params=["postgres", "mysql"])
def database_server(request: pytest.FixtureRequest) -> Postgres | MySql:
    """Each kind of server that the outbox supports. MariaDB has only the tests in which transactions overlap."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def database(request: pytest.FixtureRequest) -> str:
    """The name of an empty database on the test's `database_server`, or else on PostgreSQL."""
    server = request.getfixturevalue("database_server" if "database_server" in request.fixturenames else "postgres")
    server.create_database(name := f"shop_{uuid.uuid4().hex}")
    return name
