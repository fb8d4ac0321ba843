"""Nodes of every release that were killed under load lose nothing that only their logs contain."""

import shutil
from pathlib import Path

import pytest

from tests.cluster.harness import SESSION_TTL_MS
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import RELEASES, Released
from tests.released.tails import Confirmed, require_confirmed, unmet_requirements

pytestmark = pytest.mark.parametrize("release", RELEASES, ids=str)


@pytest.fixture
def confirmed(release: Released) -> Confirmed:
    return Confirmed(**release.document("confirmed"))


def test_some_confirmed_work_is_only_in_the_tails(release: Released, confirmed: Confirmed, tmp_path: Path) -> None:
    assert unmet_requirements(release.extract("tails", tmp_path), confirmed) == []


@pytest.mark.cluster
# Breakable links route peer traffic to this test's ports, whatever addresses the recorded membership has.
@pytest.mark.parametrize("cluster", [{"breakable_links": True}], indirect=True)
def test_confirmed_work_survives_and_the_other_jobs_run(
    release: Released, confirmed: Confirmed, cluster: MixedCluster, tmp_path: Path
) -> None:
    directories = release.extract("tails", tmp_path)
    for number in cluster.nodes:
        shutil.move(directories / f"node-{number}", cluster.data_dir(number))
        # The default retention would remove the successes as the fixture grows old.
        cluster.configure(number, '[retention]\nmax_age = "0s"\n')
        # A new leader waits this long before it takes the leases of the recorded workers away.
        cluster.install(number, NEW, f"--session-ttl={SESSION_TTL_MS}ms")

    # Without the former leader, one log has the newest confirmed entries, and no node knows that they are committed.
    *followers, leader = confirmed.stopped
    for number in followers:
        cluster.nodes[number].start()
    cluster.wait_serving(followers)
    assert {job.id for job in cluster.api.list_jobs()} == set(confirmed.jobs.values())

    # The former leader must discard the end of its tail, which no other node received.
    cluster.nodes[leader].start()
    cluster.wait_serving()
    require_confirmed(cluster, confirmed)
