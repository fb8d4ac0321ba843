"""One real node for the tests of this directory."""

from collections.abc import Iterator

import pytest

from tests.unit.nodes import single_node


@pytest.fixture(scope="package")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with single_node(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster.addresses[1]
