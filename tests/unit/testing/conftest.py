"""An application without handlers, and a cluster whose clock starts on a known Monday."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from raftsched.client import Worker
from raftsched.testing import LocalCluster

MONDAY = datetime(2025, 3, 24, tzinfo=UTC)


@pytest.fixture
def app() -> Worker:
    return Worker()


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(now=MONDAY) as cluster:
        yield cluster
