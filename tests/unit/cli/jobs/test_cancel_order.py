"""Commands that end the holders of a name start no tick of their overlap queues. The node runs in this process."""

from pathlib import Path

import pytest

from raftsched.client import JobSpec, Node, OverlapPolicy, WorkflowSpec
from tests.reference.node import SMALL_STEPS, reachable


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
    """Job 2 has the step of job 1, and job 3 has its name."""
    with reachable(tmp_path, SMALL_STEPS) as wire:
        client = wire.client("default")
        client.apply([WorkflowSpec("w", [Node("root", job("b"))])])
        client.trigger("b")
        client.apply([WorkflowSpec("w", [Node("root", job("a"))]), job("b")])
        for successor in ("a",) if line.startswith("workflow") else ("a", "b"):
            client.trigger(successor)
        code, output = wire.run(line)
        wire.node.settle()
        assert code == 0, output
        assert not [one for one in client.find_executions() if one.state != "CANCELLED"]
        assert client.trigger(client.create("h", cron="@yearly").id).execution_id == 2
