"""Refuses a conversion that the operator cannot have meant, or that would fill the disk."""

import queue
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from raftsched.internal.v1 import peer_pb2
from raftsched.model import disk_capacity, levels
from raftsched.model.errors import CannotConvert, Unsettled
from raftsched.node.config import BOOTSTRAP_WAIT_MS, NodeConfig
from raftsched.node.repair import STATE
from raftsched.raft.peer_auth import PeerAuth
from raftsched.raft.peer_connection import PeerConnection
from raftsched.raft.peer_handshake import PeerListener
from raftsched.raft.tcp_peers import release_of
from raftsched.store.checksums import coverage
from raftsched.store.files import disk_space

_LAST = levels.RELEASE_OF_LEVEL[levels.LOWEST]
_WAYS = (
    f"Either stop all nodes, and then start them with this release. Or first roll the cluster to {_LAST} without"
    " `hold`, and let it finish migrating; see docs/operating/upgrade.md"
)


def check_start(config: NodeConfig, found: Unsettled, auth_methods: Callable[[], Sequence[PeerAuth]]) -> None:
    """Raises CannotConvert. It only reads the data directory, and may take as long as members need to dial this node."""
    subject = f"{config.data_dir} has the data of an earlier release, at level {found.level}"
    if config.upgrade_hold and found.level < levels.LOWEST:
        raise CannotConvert(
            f"{subject}. Converting it cannot be undone, so it excludes [upgrade] hold = true: take a backup with the"
            " earlier release, and remove that setting"
        )
    if found.level < coverage.FIRST_LEVEL:
        # Checksums can grow the state by a third.
        disk = shutil.disk_usage(config.data_dir)
        reserve = config.disk_reserve_bytes or disk_capacity.default_reserve(disk.total)
        needed = disk_space.allocated_bytes(config.data_dir / STATE / "data.mdb") // 3 + reserve
        if disk.free < needed:
            raise CannotConvert(
                f"{subject}. Converting it needs {needed >> 20} MiB of free space, with the disk's reserve, and"
                f" {disk.free >> 20} MiB are free: free some, or enlarge the disk"
            )
    is_alone = len(config.peers) == 1 and config.new_cluster is not False
    if not is_alone and (hello := _hello_of_earlier_release(config, auth_methods)):
        running = f"node {hello.node} runs raftsched {release_of(hello).name}"
        raise CannotConvert(f"{subject}, and {running}. A node serves nothing while it converts. {_WAYS}")


def _hello_of_earlier_release(
    config: NodeConfig, auth_methods: Callable[[], Sequence[PeerAuth]]
) -> peer_pb2.Hello | None:
    """Listens to the members that dial this node, and admits none. They dial again."""
    hellos: queue.SimpleQueue[peer_pb2.Hello] = queue.SimpleQueue()

    def note(connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        connection.close()
        hellos.put(first.hello)

    with closing(PeerListener(config.listen, auth_methods=auth_methods, on_inbound=note)) as listener:
        listener.open()
        end_s = time.monotonic() + BOOTSTRAP_WAIT_MS / 1000
        unheard = config.peers.keys() - {config.node_id} or {0}
        with suppress(queue.Empty):
            while unheard:
                hello = hellos.get(timeout=max(0.0, end_s - time.monotonic()))
                if (hello.cluster, hello.to) == (config.cluster_id, config.node_id):
                    if release_of(hello).highest < levels.HIGHEST:
                        return hello
                    unheard.discard(hello.node)
    return None
