"""Trees of jobs, the filter by parent, and signals on the command line."""

from collections.abc import Iterator

import pytest

from raftsched.cli.jobs.cancel_order import downstreams_first
from raftsched.client import RetryPolicy, SyncClient, Worker, current_context
from raftsched.testing import LocalCluster
from tests.unit.cli.conftest import CommandLine

# A LocalCluster serves every client of this process, whatever its address.
ADDRESS = "127.0.0.1:1"
app, cli = Worker([ADDRESS]), CommandLine(ADDRESS)


@app.task(name="approve")
def approve() -> dict[str, int]:
    return current_context().wait(signal="paid")


@app.task(name="bounce", retry=RetryPolicy(max_attempts=1))
def bounce() -> None:
    raise ValueError("no mailbox")


@app.task(name="order")
def order(is_root: bool) -> None:
    current_context().spawn([order.prepare(False), bounce.prepare()] if is_root else [approve.prepare()])
    current_context().wait()


@pytest.fixture(autouse=True)
def cluster() -> Iterator[LocalCluster]:
    """Has the job 1, whose children are 2 and the dead letter 3. The child of job 2 is 4, which waits for a signal."""
    with LocalCluster(app, raise_errors=False) as cluster:
        order.using(job_name="root").send(True)
        cluster.run_until_idle()
        yield cluster


def tree(*options: str) -> tuple[list[tuple[int, int]], bool]:
    shown = cli.document("job", "tree", "1", *options)
    return [(one["depth"], one["child"]["job_id"]) for one in shown["descendants"]], shown["more"]


def test_a_tree_is_shown_and_filtered() -> None:
    assert tree() == ([(1, 2), (2, 4), (1, 3)], False)
    assert tree("--depth", "1") == ([(1, 2), (1, 3)], False)
    assert tree("--limit", "2") == ([(1, 2), (2, 4)], True)
    assert tree("--failed") == ([(1, 3)], False)
    text = cli.text("execution", "tree", "1")
    assert all(part in text for part in ("2 (1 unfinished, 1 failed)", "\n  approve", "ValueError: no mailbox"))
    assert cli.text("job", "tree", "3") == "no children\n"
    assert "waits for 1 of 2 children; 1 failed" in " ".join(cli.text("job", "get", "1").split())
    assert "job 1, execution 1" in cli.text("job", "get", "2")
    for group in ("job", "execution", "dead-letter"):
        assert "bounce" in cli.text(group, "list", "--parent", "1")
        assert "bounce" in cli.text(group, "list", "--parent", "root")
        assert "bounce" not in cli.text(group, "list", "--parent", "2")


def test_a_bulk_delete_says_why_children_stay() -> None:
    assert "its parent still needed it" in cli.run("job", "delete", "--parent", "root", "--yes").stdout


def test_one_command_cancels_parents_before_their_children() -> None:
    with SyncClient([ADDRESS]) as client:
        assert [*downstreams_first(client, [4, 1, 2])] == [1, 2, 4]


def test_a_signal_carries_json_and_is_set_once(cluster: LocalCluster) -> None:
    assert "is not JSON" in cli.run("job", "signal", "4", "paid", "yes").stderr
    assert not cli.document("job", "signal", "4", "paid", '{"amount": 120}')["existed"]
    assert cli.document("execution", "signal", "4", "paid", '{"amount": 120}')["existed"]
    assert cli.failure("job", "signal", "4", "paid", "0")[1]["reason"] == "SIGNAL_CONFLICT"
    cluster.run_until_idle()
    assert approve.sent(4).result() == {"amount": 120}
