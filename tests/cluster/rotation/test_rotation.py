"""After every change of credentials, an admin can sign in, retired credentials are refused, and no job is lost."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.harness import Cluster
from tests.cluster.rotation.deployment import Deployment
from tests.cluster.rotation.steps import Steps


@pytest.fixture
def unstarted(tmp_path: Path) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path / "cluster")) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("seed", "rounds", "has_secret"),
    [
        (1, 1, True),
        *(pytest.param(seed, 3, seed % 3 != 0, marks=pytest.mark.soak) for seed in range(2, 5)),
    ],
)
def test_credentials_change_in_random_order(unstarted: Cluster, seed: int, rounds: int, has_secret: bool) -> None:
    deployment = Deployment(unstarted, has_secret=has_secret)
    steps = Steps(deployment, random.Random(seed))
    with deployment.running() as load:
        deployment.check()
        for number in range(rounds):
            for step in steps.shuffled_round(extra=5 * number):
                step()
                deployment.check()
        load.finish()
    unstarted.wait_equal_digests()
