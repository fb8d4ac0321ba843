"""Commands by name show the runs of a replaced workflow, against a real node."""

import pytest

from raftsched.client import JobSpec, Node, SyncClient, WorkflowSpec
from tests.unit.cli.conftest import CommandLine

pytestmark = pytest.mark.cluster


def test_a_name_shows_the_run_of_its_replaced_workflow(cli: CommandLine) -> None:
    root = Node("root", JobSpec("h", name="earlier-root", queue="earlier", cron="@yearly"))
    more = Node("more", JobSpec("h", queue="earlier"), depends_on=["root"])
    with SyncClient([cli.nodes]) as client:
        old = client.ensure_workflow(WorkflowSpec("earlier", [root])).id
        time = client.trigger_workflow("earlier")
        new = client.ensure_workflow(WorkflowSpec("earlier", [root, more])).id
    assert len(cli.document("workflow", "history", "earlier")["runs"]) == 1
    assert cli.document("workflow", "get", "earlier", "--at", time.isoformat())["id"] == old
    assert cli.document("workflow", "get", "earlier")["id"] == new
    assert len(cli.document("job", "occurrences", "earlier-root")["occurrences"]) == 1
    assert [one["job_id"] for one in cli.document("job", "history", "earlier-root")["executions"]] == [old]
