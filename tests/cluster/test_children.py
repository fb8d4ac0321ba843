"""The examples with children survive the death of their worker and of the leader, although their sources change."""

import json
import sys
from itertools import pairwise
from pathlib import Path

from raftsched.client import SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import DEADLINE_S, until

EXAMPLES = ("mail_intake", "staged_import")


def test_the_examples_survive_a_killed_worker_and_a_killed_leader(cluster: Cluster, tmp_path: Path) -> None:
    addresses = list(cluster.addresses.values())

    def start(example: str, name: str) -> Process:
        command = [sys.executable, "-m", "tests.cluster.interrupted_examples", example, name]
        environment = {"RAFTSCHED_NODES": " ".join(addresses), "HANGING": str(tmp_path / example)}
        return cluster.start_worker_program(name, command, environment)

    doomed = [start(example, f"doomed-{example}") for example in EXAMPLES]
    with SyncClient(addresses) as client:
        mail = client.create("examples.mail_intake.intake", payload={"mail": 1}, queue="intake")
        project = client.create("examples.staged_import.import_project", queue="imports")
        client.signal(project.id, "approved", "Ada")
        until(lambda: all((tmp_path / example).exists() for example in EXAMPLES), "both flows are halfway")
        leader = cluster.nodes[cluster.leader()]
        for process in (*doomed, leader):
            process.kill()
        for example in EXAMPLES:
            start(example, f"second-{example}")

        assert client.wait_value(mail, timeout=2 * DEADLINE_S) == "filed 14 pages"
        assert len([*client.list(queue="intake")]) == 1 + 3

        # The labels are those of the first list. The first list of issues was incomplete, so none of it counts.
        stages = {"labels": 20, "issues": 100, "comments": 400}
        assert client.wait_value(project, timeout=2 * DEADLINE_S) == "520 objects, approved by Ada"
        handler = "examples.staged_import.import_object"
        calls = {job.id: json.loads(job.payload) for job in client.list(handler=handler, page_size=1_000)}
        expected = [(kind, number) for kind, count in stages.items() for number in range(count)]
        assert [(call["kind"], call["number"]) for call in calls.values()] == expected
        assert len({call["project"] for call in calls.values()}) == 1
        executions = [*client.find_executions(parent_job_id=project.id, page_size=1_000)]
        assert sorted(one.job_id for one in executions) == [*calls]
        tokens = [[one.token for one in executions if calls[one.job_id]["kind"] == kind] for kind in stages]
        assert all(max(earlier) < min(later) for earlier, later in pairwise(tokens))
    leader.start()
    cluster.wait_serving()
