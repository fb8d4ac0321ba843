"""One real node for the tests of this directory."""

from collections.abc import Iterator

import pytest

from raftsched.cli.local.cluster import LocalCluster
from raftsched.cli.local.processes import free_ports
from raftsched.model import levels
from tests.waiting import DEADLINE_S


@pytest.fixture(scope="package")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with LocalCluster(tmp_path_factory.mktemp("cluster"), free_ports(1), "tasks") as cluster:
        cluster.start_nodes()
        cluster.wait_for(
            lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, 2 * DEADLINE_S, "the node's start"
        )
        yield cluster.addresses[1]
