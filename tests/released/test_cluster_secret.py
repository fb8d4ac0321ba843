"""A node of a release without the cluster secret stays a member while the other nodes' secret file has the
line `none`.
"""

from pathlib import Path

import pytest

from tests.cluster.ledger import recorded_job, timestamp
from tests.cluster.processes import now_ms
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import SECOND
from tests.waiting import until

# Release 0.2.0 is the last without the cluster secret.
pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("release", [SECOND], ids=str)]

SECRET = "0123456789abcdef" * 2


def test_an_old_node_stays_until_the_secret_is_required(cluster: MixedCluster, old: str, tmp_path: Path) -> None:
    file = tmp_path / "cluster.secret"
    file.write_text(f"{SECRET}\nnone\n")
    cluster.install(1, old)
    for number in (2, 3):
        cluster.install(number, NEW, f"--cluster-secret-file={file}")
    cluster.start()
    job = recorded_job("later")
    job.run_at.CopyFrom(timestamp(now_ms() + 3_600_000))
    job_id = cluster.api.create(job, node=cluster.node(1)).job.id
    assert "still admits nodes without the cluster secret" in cluster.status(2).warnings[0]
    file.write_text(SECRET)
    until(lambda: (status := cluster.status(1)) and not status.has_quorum, "the old node is shut out")
    cluster.replace(1, NEW, f"--cluster-secret-file={file}", kill=True)
    assert cluster.api.get(job_id).id == job_id
