"""Fixtures: a cluster that tests without faults share, applications, and Redis for those that name it."""

import itertools
import socket
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process, free_ports
from tests.programs import require_program
from tests.waiting import until

NewShop = Callable[..., Shop]

_shops: list[Shop] = []


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any, Any]:
    """Shows the logs of the Celery processes that a failed test used."""
    report = yield
    if report.failed:
        report.sections += [(one.name, one.tail()) for shop in _shops for one in shop.processes]
    return report


@pytest.fixture(scope="package")
def redis_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    (port,) = free_ports(1)
    command = [require_program("redis-server"), "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    redis = Process("redis", command, tmp_path_factory.mktemp("redis") / "redis.log", {})
    redis.start()

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    until(listens, "Redis listens")
    yield f"redis://127.0.0.1:{port}/0"
    redis.kill()


@pytest.fixture(scope="package")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One node, for the tests that inject no faults into the cluster."""
    with closing(Cluster(tmp_path_factory.mktemp("celery") / "cluster", nodes=1)) as cluster:
        yield cluster.start()


def shops_in(directory: Path) -> Iterator[NewShop]:
    """The body of a fixture that yields a factory. The factory takes a cluster, and the other arguments of Shop."""
    numbers = itertools.count()
    with ExitStack() as stack:

        def new_shop(cluster: Cluster, options: dict[str, Any] | None = None, **settings: Any) -> Shop:
            shop = Shop(cluster, directory / f"shop-{next(numbers)}", options, **settings)
            _shops.append(stack.enter_context(closing(shop)))
            stack.callback(_shops.remove, shop)
            return shop

        yield new_shop


@pytest.fixture
def new_shop(tmp_path: Path) -> Iterator[NewShop]:
    yield from shops_in(tmp_path)


@pytest.fixture
def shop(new_shop: NewShop, node: Cluster) -> Shop:
    """An application without workers."""
    return new_shop(node)


@pytest.fixture(scope="module")
def served(node: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """An application with one worker, which the tests of a file share."""
    for new_shop in shops_in(tmp_path_factory.mktemp("served")):
        shop = new_shop(node, {"visibility_timeout": 1}, accept_content=["json", "pickle"])
        shop.start_worker("--queues=celery,Build:Large")
        yield shop
