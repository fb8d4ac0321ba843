"""Refuses a conversion that the operator cannot have meant, or that would fill the disk."""

import logging
import queue
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from raftsched.internal.v1 import peer_pb2
from raftsched.model import disk_capacity, levels
from raftsched.model.errors import CannotConvert
from raftsched.model.levels import Release
from raftsched.node.config import BOOTSTRAP_WAIT_MS, NodeConfig
from raftsched.node.conversion.machine import STAND_IN
from raftsched.node.repair import STATE
from raftsched.node.upgrade import WAYS_TO_CONVERT
from raftsched.raft.peer_auth import PeerAuth
from raftsched.raft.peer_connection import PeerConnection
from raftsched.raft.peer_handshake import PeerListener
from raftsched.raft.tcp_peers import release_of
from raftsched.store.checksums import coverage
from raftsched.store.files import disk_space

logger = logging.getLogger(__name__)

AuthMethods = Callable[[], Sequence[PeerAuth]]


def check_start(config: NodeConfig, level: int, auth_methods: AuthMethods) -> None:
    """Raises CannotConvert. `level` is that of the unsettled state.

    It only reads the data directory, and may take as long as the members need to dial this node.
    """
    kind = f"of level {level}" if level < levels.LOWEST else "that is still migrating"
    subject = f"{config.data_dir} has data {kind}"
    if config.upgrade_hold and level < levels.LOWEST:
        raise CannotConvert(
            f"{subject}. Converting it cannot be undone, which [upgrade] hold = true forbids: take a backup with the"
            " earlier release, and remove that setting"
        )
    if level < coverage.FIRST_LEVEL and (free := shutil.disk_usage(config.data_dir).free) < (needed := _room(config)):
        raise CannotConvert(
            f"{subject}. Converting it needs {needed >> 20} MiB of free space, with the disk's reserve, and"
            f" {free >> 20} MiB are free: free some, or enlarge the disk"
        )
    if len(config.peers) == 1 and config.new_cluster is not False:
        return
    logger.info("%s; before converting it, this node checks that no other runs an earlier release", subject)
    if found := _running_earlier_release(config, auth_methods):
        node, release = found
        raise CannotConvert(f"{subject}, and node {node} runs raftsched {release.name}. {WAYS_TO_CONVERT}")


def _room(config: NodeConfig) -> int:
    """Returns the free bytes that adding checksums needs. They grow the state by up to a third."""
    total = shutil.disk_usage(config.data_dir).total
    reserve = config.disk_reserve_bytes or disk_capacity.default_reserve(total)
    kept = disk_capacity.full_ballast_bytes(reserve) + disk_capacity.floor_bytes(reserve, total)
    growth = disk_space.allocated_bytes(config.data_dir / STATE / "data.mdb") // 3
    return growth + kept + disk_capacity.tight_headroom_bytes(reserve)


def _running_earlier_release(config: NodeConfig, auth_methods: AuthMethods) -> tuple[int, Release] | None:
    """Listens to the members that dial this node, and admits none. They dial again.

    Only the sealed release and its predecessors count, since every later one converts data in the same way. A node that
    was killed while it replayed the old log of a cluster at the lowest level may continue beside the sealed release.
    """
    has_begun = (config.data_dir / STAND_IN).exists()
    hellos: queue.SimpleQueue[peer_pb2.Hello] = queue.SimpleQueue()

    def note(connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        connection.close()
        hellos.put(first.hello)

    with closing(PeerListener(config.listen, auth_methods=auth_methods, on_inbound=note)) as listener:
        listener.open()
        end_s = time.monotonic() + BOOTSTRAP_WAIT_MS / 1000
        # If the settings name no other member, the wait takes its full time.
        unheard = config.peers.keys() - {config.node_id} or {0}
        with suppress(queue.Empty):
            while unheard:
                hello = hellos.get(timeout=max(0.0, end_s - time.monotonic()))
                if (hello.cluster, hello.to) == (config.cluster_id, config.node_id):
                    release = release_of(hello)
                    if release.lowest < levels.LOWEST or (release.highest == levels.LOWEST and not has_begun):
                        return hello.node, release
                    unheard.discard(hello.node)
    return None
