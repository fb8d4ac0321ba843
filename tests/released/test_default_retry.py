"""The default retry policy changes with the level, and programs of both releases agree on it throughout an upgrade."""

import json
import sys

import pytest

from raftsched.model.levels import HIGHEST
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import PREVIOUS, output_of

pytestmark = pytest.mark.cluster

# Declares and sends the same at each start. Prints the attempts and the etag of each job.
PROGRAM = """
import json, sys
from raftsched.client import App, RetryPolicy

app = App([sys.argv[1]], application="shop")
picky = RetryPolicy(non_retryable_errors=("ValueError",))
tasks = [
    app.task(name=name, **settings)(lambda: None)
    for name, settings in {
        "nightly": {"cron": "0 3 * * *"},
        "often": {"cron": "*/5 3 1 1 *"},
        "mail": {},
        "fax": {"at_most_once": True},
        "picky": {"retry": picky},
    }.items()
]
app.client.apply([task.schedule for task in tasks[:2]])
for task in tasks[2:]:
    task.using(request_id=f"send {task.name}", key="key").send()
    task.using(request_id=f"save {task.name}").recurring("once", cron="0 3 * * *").schedule()
tasks[2].recurring("always", cron="0 3 * * *").schedule()
app.client.create("plain", key="key", request_id="plain")
app.client.create("fresh", name=sys.argv[2])
jobs = app.client.list(linearizable=True)
print(json.dumps({job.name or job.handler: [job.retry.max_attempts, job.etag] for job in jobs}))
"""


@pytest.mark.parametrize("release", [PREVIOUS], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_both_releases_take_turns_without_conflicts_or_changes(cluster: MixedCluster, old: str) -> None:
    def take_turns(stage: str, first: str, second: str) -> dict[str, int]:
        before, after = (
            json.loads(output_of(python, "-c", PROGRAM, cluster.addresses[1], f"{stage} {turn}"))
            for turn, python in enumerate((first, second))
        )
        assert after.pop(f"{stage} 1")[0] == before[f"{stage} 0"][0]
        assert after == before
        return {name: attempts for name, (attempts, _) in after.items()}

    cluster.start_all(old)
    stored = take_turns("old", old, sys.executable)
    assert {name for name, attempts in stored.items() if attempts == 10} == {
        "nightly",
        "mail",
        "mail@once",
        "mail@always",
    }
    cluster.replace(1, NEW)
    cluster.wait_level(HIGHEST)
    assert take_turns("new", sys.executable, old) == stored | {"old 1": 3, "new 0": 10}
