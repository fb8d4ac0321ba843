"""Sends and installs snapshots.

`Snapshots` acts as pysyncobj's serializer, and delegates the transfers to snapshot_sender.py and snapshot_receiver.py.
The state is a durable LMDB store, so a snapshot is made only when a follower needs one, and not for compaction.
"""

import logging

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.raft import guards, wire
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Background, FindRoom, PeerNode, Shortage, StateMachine
from raftsched.raft.progress import CatchUp, Mode
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared
from raftsched.raft.snapshot_receiver import Incoming, SnapshotReceiver
from raftsched.raft.snapshot_sender import SnapshotSender
from raftsched.raft.state_commits import StateCommits

logger = logging.getLogger(__name__)

# A transfer is stopped if its follower is silent for this long. The limit is generous, because a follower does not
# respond while it installs a large snapshot.
SILENT_AFTER_S = 120.0


def reconcile(log: RaftLog, machine: StateMachine) -> None:
    """Makes the log consistent with the state at start, since a crash may have separated their writes.

    Raises StoreCorrupt if they conflict on a committed entry.
    """
    applied, term = machine.applied_index, machine.applied_term
    if applied < log.base_index:
        logger.warning(
            "state is older than the log's start, waiting for a snapshot",
            extra={"applied_index": applied, "first_log_index": log.first_index},
        )
    elif log.term_at(applied) != term:
        if applied <= log.commit_index:
            raise StoreCorrupt(
                f"log and state differ on the committed entry {applied}: terms {log.term_at(applied)} and {term}"
            )
        # The node crashed after installing a snapshot, before it reset the log. Any entries after a conflicting one
        # were never committed, so they can be dropped.
        logger.warning("log continues after the installed state", extra={"index": applied, "term": term})
        log.reset(applied, term)
        log.flush()
    if applied > log.commit_index:
        log.set_commit_index(applied)


class Snapshots:
    """The snapshots of one replica.

    The library decides which peer needs a snapshot, and carries the chunks. No chunk is ever flagged to it as the last
    one. Otherwise the leader's library would assume that the snapshot is installed, and the follower's would ignore a
    failure to load it.

    `Replica` and the library call this class, only on the core thread.
    """

    def __init__(
        self,
        shared: Shared,
        replication: Replication,
        commits: StateCommits,
        background: Background,
        find_room: FindRoom,
    ) -> None:
        self._config, self._clock, self._log, self._machine = shared.config, shared.clock, shared.log, shared.machine
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._replication, self._commits = replication, commits
        # Whether the state lacks entries that the log has already compacted, as after `raftsched repair`, or was
        # discarded, which leaves only its membership. Nothing is appended or applied until `_install` clears this.
        self.is_needed = self._machine.applied_index < max(self._log.base_index, self._machine.membership[0])
        # The log flush after which the state is to be discarded, if it is.
        self._discard_after: int | None = None
        # The commit index when a snapshot was last refused for lack of room.
        self._refused_at_index = 0
        self._config.snapshot_dir.mkdir(parents=True, exist_ok=True)
        for leftover in self._config.snapshot_dir.glob("*.snapshot"):
            leftover.unlink()
        self.sender = SnapshotSender(self._config, self._machine, background, self._send_chunk, shared.request_numbers)
        self.receiver = SnapshotReceiver(
            self._config,
            background,
            find_room=find_room,
            reply=self._reply,
            install=self._install,
            make_room=self._make_room,
        )
        # The next chunk by peer id. `_send_chunk` stores it, and the library fetches it within the same call.
        self._ready: dict[int, peer_pb2.SnapshotChunk] = {}

    @property
    def problem(self) -> str:
        if not self.is_needed and self._log.commit_index > self._refused_at_index:
            # Another leader's log may have reached back far enough.
            return self.sender.problem
        return self.sender.problem or self.receiver.problem

    # --- the leader ---------------------------------------------------------------------------------------------------

    def getTransmissionData(self, node: PeerNode) -> tuple[peer_pb2.SnapshotChunk, bool, bool] | None:
        progress = self._replication.progress[node]
        if progress.mode is not Mode.SNAPSHOT:
            progress.mode, progress.catch_up = Mode.SNAPSHOT, None
            self.resume(node.number)
        chunk = self._ready.pop(node, None)
        return None if chunk is None else (chunk, chunk.offset == 0, False)

    def cancelTransmisstion(self, node: PeerNode) -> None:
        """Does nothing: `Replica` stops a transfer when the peer really disconnects.

        The library calls this for each peer that seems disconnected. That includes connected peers, because `Wire`
        (wire.py) shows the library only the one peer for which a message is wanted.
        """

    def resume(self, peer: int) -> None:
        """Starts a transfer if the peer needs a snapshot and has none in progress."""
        if self._replication.progress[peer].mode is Mode.SNAPSHOT:
            self.sender.start(peer)

    def poll(self, now_s: float) -> None:
        if self.sender.is_active:
            # A transfer blocks log compaction, so that of a silent peer is stopped until the peer responds again.
            for peer, progress in self._replication.progress.items():
                if now_s - progress.responded_s > SILENT_AFTER_S:
                    self.sender.pause(peer)
        self.sender.poll(now_s, self._log.base_index)

    def _send_chunk(self, peer: int, chunk: peer_pb2.SnapshotChunk) -> bool:
        self._ready[peer] = chunk
        return self._wire.post(peer, self._consensus.message_for(peer, up_to=0))

    def on_reply(self, peer: int, reply: peer_pb2.SnapshotReply) -> None:
        now_s = self._clock.monotonic()
        installed = self.sender.on_reply(peer, reply, now_s)
        if installed is None:
            self._replication.pass_response(peer, wire.next_node_idx())
        else:
            self._replication.on_installed(peer, installed)
            self._replication.progress[peer].catch_up = CatchUp(self._log.last_index - installed, now_s)

    # --- the follower -------------------------------------------------------------------------------------------------

    def setTransmissionData(self, data: tuple[int, peer_pb2.SnapshotChunk]) -> bool:
        leader, chunk = data
        if chunk.index <= self._log.commit_index and not self.is_needed:
            self.receiver.stop()
            self._reply(leader, peer_pb2.SnapshotReply(transfer=chunk.transfer, installed_index=chunk.index))
        else:
            self.receiver.on_chunk(leader, chunk)
        return False

    def _reply(self, leader: int, reply: peer_pb2.SnapshotReply) -> None:
        self._wire.post_body_when_durable(leader, snapshot_reply=reply)

    def _make_room(self, leader: int, transfer: int, snapshot: Incoming, shortage: Shortage) -> None:
        """Gives up the state if the snapshot then fits, and otherwise refuses the snapshot.

        The node keeps its term, its vote and the end of its log, so it votes as before. It cannot lead without a state,
        but it could win no election anyway, because its log lacks the snapshot's last entry, which is committed.
        """
        index, log, applied = snapshot.index, self._log, self._machine.applied_index
        lacking_bytes = shortage.lacking_bytes - (shortage.state_bytes if applied else 0)
        if not self.is_needed and (index <= log.commit_index or log.term_at(index) == snapshot.term):
            # The log has that entry after all, so the leader can continue from there.
            self._reply(leader, peer_pb2.SnapshotReply(transfer=transfer, installed_index=index))
        elif lacking_bytes > 0:
            problem = (
                f"cannot catch up: its disk lacks {(lacking_bytes >> 20) + 1:,} MiB of space for the leader's state"
            )
            if not self.receiver.problem:
                logger.error("this node %s", problem)
            self.receiver.problem, self._refused_at_index = problem, log.commit_index
            self._reply(leader, peer_pb2.SnapshotReply(transfer=transfer, lacks_room=True))
        elif self._discard_after is None:
            # The log is compacted first. After a crash, it then shows that the state cannot be rebuilt from entries.
            log.compact_to(max(applied, log.base_index))
            log.request_flush()
            self.is_needed, self._discard_after = True, log.flush()

    def discard_state_if_due(self) -> None:
        """Completes `_make_room`. The leader repeats its chunks by itself. Must not be called during a preemption."""
        if self._discard_after is not None and guards.is_flushed(self._log, self._discard_after):
            logger.warning("discarding the outdated state, since the disk has no room for a snapshot beside it")
            self._discard_after = None
            self._machine.discard()
            self._commits.installed(0)

    def _install(self, leader: int, transfer: int, snapshot: Incoming) -> None:
        """Installs a received snapshot.

        The state is replaced before the log is reset, and `reconcile` repairs a crash between the two. A failure stops
        the node.
        """
        index, term, log, machine = snapshot.index, snapshot.term, self._log, self._machine
        if index > log.commit_index or self.is_needed:
            machine.install_snapshot(snapshot.path)
            if (machine.applied_index, machine.applied_term) != (index, term):
                raise ImpossibleState(
                    f"the snapshot was said to reach {index}, its state reaches {machine.applied_index}"
                )
            if log.term_at(index) != term:
                log.reset(index, term)
            elif index > log.commit_index:
                log.set_commit_index(index)
            self.is_needed, self._discard_after = False, None
            self._consensus.read_journal()
            self._roster.load(machine, log)
            self._commits.installed(index)
            logger.info("installed snapshot", extra={"index": index, "term": term, "leader": leader})
        self._reply(leader, peer_pb2.SnapshotReply(transfer=transfer, installed_index=index))
