"""A task's request that an earlier release sent can be repeated, and that release can send today's outbox rows."""

import json
import sys

import pytest

from raftsched.client import Worker
from raftsched.model.levels import HIGHEST
from raftsched.outbox.table import new_rows
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import EIGHTH, PREVIOUS, THIRD, output_of

pytestmark = pytest.mark.cluster

# Sends with the given run timeout, then registers the given outbox row. Prints the ids of the jobs.
PROGRAM = """
import json, sys
from raftsched.client import Worker
try:
    from raftsched.client.internal.stored_jobs import create_each
except ImportError:
    from raftsched.client.stored_jobs import create_each

address, run_timeout, row = sys.argv[1:]
app = Worker([address])

@app.task(name="invite", run_timeout=int(run_timeout))
def invite(addresses: set[str], extra: dict[str, set[str]] | None = None) -> None: ...

names = {f"user{number}" for number in range(20)}
sent = [
    invite.using(request_id="one").send(names),
    invite.using(request_id="later", delay=60).send(names, {"nested": names}),
    *app.send_many([invite.prepare({"ann"}), invite.prepare(names)], request_id="many"),
]
assert create_each(app.client, [("row", bytes.fromhex(row))]) == [None]
print(json.dumps([one.job_id for one in sent] + [len([*app.client.list(linearizable=True)])]))
"""


# Release 0.3.0 is the last that does not sort sets, so its requests differ most from today's.
@pytest.mark.parametrize(
    ("release", "nodes"),
    [
        (THIRD, "old"),
        (EIGHTH, "old"),
        *(pytest.param(PREVIOUS, nodes, marks=pytest.mark.soak) for nodes in ("old", "new")),
    ],
    ids=str,
)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_a_repeat_finds_the_job_that_an_earlier_release_sent(cluster: MixedCluster, old: str, nodes: str) -> None:
    cluster.install(1, old if nodes == "old" else NEW)
    cluster.start()
    outputs = []
    for python, run_timeout in ((old, 30), (sys.executable, 60)):
        if python == NEW and nodes == "old":
            cluster.replace(1, NEW)
            cluster.wait_level(HIGHEST)
        task = Worker().task(name="invite", run_timeout=run_timeout)(lambda addresses: addresses)
        (row,) = new_rows([task.prepare(["ann"]).spec], "default", "row")
        outputs.append(
            json.loads(output_of(python, "-c", PROGRAM, cluster.addresses[1], run_timeout, row["job"].hex()))
        )
    assert outputs == [[1, 2, 3, 4, 5]] * 2
