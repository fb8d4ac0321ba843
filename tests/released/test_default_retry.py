"""Jobs and request ids keep the default retry policy of their level, whichever release repeats their requests."""

import json

import pytest

from raftsched.model.levels import HIGHEST, LONG_RETRIES
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import EIGHTH, PREVIOUS, Released, output_of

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


@pytest.mark.parametrize("release", [EIGHTH, PREVIOUS], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_releases_take_turns_without_conflicts_or_changes(cluster: MixedCluster, release: Released, old: str) -> None:
    def take_turns(stage: str, first: str, second: str) -> dict[str, int]:
        before, after = (
            json.loads(output_of(python, "-c", PROGRAM, cluster.addresses[1], f"{stage} {turn}"))
            for turn, python in enumerate((first, second))
        )
        assert after.pop(f"{stage} 1")[0] == before[f"{stage} 0"][0]
        assert after == before
        return {name: attempts for name, (attempts, _) in after.items()}

    cluster.start_all(old)
    # Today's SDK does not work with the nodes of 1.0.0.
    stored = take_turns("old", old, NEW if release == PREVIOUS else PREVIOUS.python)
    default = 10 if release.level >= LONG_RETRIES else 3
    assert stored["plain"] == default
    assert {stored[name] for name in ("nightly", "mail", "mail@once", "mail@always")} == {10}
    cluster.replace(1, NEW)
    cluster.wait_level(HIGHEST)
    assert take_turns("new", NEW, PREVIOUS.python) == stored | {"old 1": default, "new 0": 10}
