"""Tests `raftsched cluster add`, `remove` and `transfer` against a real node."""

from collections.abc import Iterator

import pytest

from tests.cluster.harness import Cluster
from tests.unit.cli.conftest import CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster
NOWHERE = "127.0.0.1:9"


@pytest.fixture(scope="module")
def with_learner(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CommandLine]:
    """A node that has added node 2, which never starts and so remains a learner."""
    with Cluster(tmp_path_factory.mktemp("cluster"), nodes=1).running() as cluster:
        node = cluster.nodes[1]
        assert node.terminate() == 0
        node.command.append("--no-new-cluster")
        cli = CommandLine(cluster.start().addresses[1])
        cli.text("cluster", "add", f"2={NOWHERE}")
        yield cli
        cli.text("cluster", "remove", "2")


def test_a_single_node_says_which_settings_it_needs_to_grow(cli: CommandLine) -> None:
    code, error = cli.failure("cluster", "add", f"2={NOWHERE}")
    assert (code, error["reason"]) == (4, "PEERS_MISSING")
    assert "new_cluster = false" in error["message"]


def test_an_added_node_is_a_learner_until_it_starts(with_learner: CommandLine) -> None:
    again = with_learner.document("cluster", "add", f"2={NOWHERE}")
    assert [(node["id"], node["role"]) for node in again["nodes"]] == [(1, "VOTER"), (2, "LEARNER")]
    assert "it votes once it has caught up" in with_learner.text("cluster", "add", f"2={NOWHERE}")
    result = with_learner.run("cluster", "status")
    assert result.exit_code == 1
    assert "does not respond" in result.stdout


def test_a_refused_membership_change_gives_the_reason_and_advice(with_learner: CommandLine) -> None:
    code, error = with_learner.failure("cluster", "add", "3=127.0.0.1:8")
    assert (code, error["reason"]) == (4, "MEMBERSHIP_CHANGE_IN_PROGRESS")
    assert "cluster status" in error["advice"]
    assert with_learner.failure("cluster", "add", "2=127.0.0.1:8")[1]["reason"] == "MEMBER_EXISTS"
    assert with_learner.failure("cluster", "remove", "1")[1]["reason"] == "QUORUM_AT_RISK"
    assert with_learner.failure("cluster", "transfer", "2")[1]["reason"] == "CANNOT_LEAD"
    code, error = with_learner.failure("cluster", "transfer", "9")
    assert (code, error["reason"]) == (3, "NODE_NOT_FOUND")
    code, error = with_learner.failure("cluster", "add", "4=0.0.0.0:1")
    assert (code, error["field"]) == (2, "address")


def test_removing_a_non_member_succeeds(cli: CommandLine) -> None:
    response = cli.document("cluster", "remove", "7")
    assert [node["id"] for node in response["nodes"]] == [1]
    reported = cli.text("cluster", "remove", "7")
    assert "node 7 is not a member" in reported
    # The response may come from the removed node, which is connected to no other node.
    assert "connected" not in reported


def test_a_transfer_to_the_current_leader_changes_nothing(cli: CommandLine) -> None:
    until(lambda: cli.run("cluster", "status").exit_code == 0, "the cluster is itself again")
    assert cli.document("cluster", "transfer", "1") == {"leader": 1}
    assert cli.text("cluster", "transfer", "1") == "node 1 leads\n"
