from pathlib import Path

from raftsched.node.removal_note import NAME, RemovalNote
from raftsched.v1 import cluster_pb2


async def test_the_note_outlasts_a_restart_and_goes_when_the_node_serves(tmp_path: Path) -> None:
    await RemovalNote(tmp_path).follow(cluster_pb2.NODE_HEALTH_NOT_A_MEMBER)
    restarted = RemovalNote(tmp_path)
    await restarted.follow(cluster_pb2.NODE_HEALTH_NO_QUORUM)
    assert (tmp_path / NAME).exists()
    await restarted.follow(cluster_pb2.NODE_HEALTH_SERVING)
    await restarted.follow(cluster_pb2.NODE_HEALTH_NO_QUORUM)
    assert not (tmp_path / NAME).exists()
