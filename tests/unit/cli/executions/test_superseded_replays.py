"""A bulk replay leaves out a dead letter that later work has superseded, and says what to do with it."""

from typing import Any

import pytest

from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli

cluster = flows.cluster


def fail_twice(cluster: LocalCluster, **settings: Any) -> None:
    for step in ("step charge", "step refund"):
        flows.strict.using(**settings).send([step, "raise"])
        cluster.run_until_idle()


def replayed(cluster: LocalCluster) -> list[bool]:
    return [bool(cluster.client.get_execution(one).replayed_as) for one in (1, 2)]


def test_a_refusal_names_the_newer_job_of_the_key(cluster: LocalCluster) -> None:
    fail_twice(cluster, key="order-8")
    result = cli.run("dead-letter", "replay", "--handler", "strict", "--yes")
    assert result.exit_code == 1
    assert "job 2 is a newer job with the same job key, so a replay could overwrite newer work; discard it" in " ".join(
        result.output.split()
    )
    assert replayed(cluster) == [False, True]


@pytest.mark.parametrize("selection", [("--all",), ("--handler", "strict", "--yes")])
def test_jobs_that_had_one_name_in_turn_are_all_replayed(cluster: LocalCluster, selection: tuple[str, ...]) -> None:
    fail_twice(cluster, job_name="order-8")
    cli.text("dead-letter", "replay", *selection)
    assert replayed(cluster) == [True, True]
