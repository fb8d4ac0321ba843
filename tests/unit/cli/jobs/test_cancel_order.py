"""Cancelling or deleting a job together with its successors starts no tick from their overlap queues.

The node runs in this process.
"""

from pathlib import Path

import pytest

from raftsched.client import JobSpec, Node, OverlapPolicy, WorkflowSpec
from tests.reference.node import SMALL_SLICES, reachable


def job(name: str) -> JobSpec:
    return JobSpec("h", name=name, cron="@yearly", overlap=OverlapPolicy.QUEUE)


@pytest.mark.parametrize(
    "line",
    [
        "job cancel a b",
        "job delete b a",
        "job cancel 2 b",
        "job cancel 1 2 3",
        "job cancel --handler h --yes",
        "job delete --handler h --yes",
        "workflow cancel w",
    ],
)
def test_no_tick_starts_that_is_queued_behind_a_predecessor(tmp_path: Path, line: str) -> None:
    """Job 1 has two successors: job 2 is the same workflow step, and job 3 has the same name."""
    with reachable(tmp_path, SMALL_SLICES) as wire:
        client = wire.client("default")
        client.apply([WorkflowSpec("w", [Node("root", job("b"))])])
        client.trigger("b")
        client.apply([WorkflowSpec("w", [Node("root", job("a"))]), job("b")])
        for successor in ("a",) if line.startswith("workflow") else ("a", "b"):
            client.trigger(successor)
        code, output = wire.run(line)
        wire.node.run_until_idle()
        assert code == 0, output
        assert not [one for one in client.find_executions() if one.state != "CANCELLED"]
        assert client.trigger(client.create("h", cron="@yearly").id).execution_id == 2
