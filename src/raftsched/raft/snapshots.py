"""pysyncobj's serializer: sends and installs snapshots of the state, and cuts the log that the state has replaced."""

import logging

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.raft import wire
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import Background, PeerNode, StateMachine
from raftsched.raft.progress import CAUGHT_UP_ENTRIES, Mode, Refill
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared
from raftsched.raft.snapshot_receiver import Incoming, SnapshotReceiver
from raftsched.raft.snapshot_sender import SnapshotSender
from raftsched.raft.state_commits import StateCommits

logger = logging.getLogger(__name__)

# A node that installs a large state says nothing meanwhile. A node that is silent for longer has other troubles.
SILENT_AFTER_S = 120.0


def reconcile(log: RaftLog, machine: StateMachine) -> None:
    """Brings the log in line with the state after a crash between their writes. Raises StoreCorrupt."""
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
        # A snapshot was installed, but the log was not reset. Entries beyond a differing one were never committed.
        logger.warning("log continues after the installed state", extra={"index": applied, "term": term})
        log.reset(applied, term)
        log.flush()
    if applied > log.commit_index:
        log.set_commit_index(applied)


class Snapshots:
    """The library decides which peer needs a snapshot, and carries the chunks.

    It never learns that a chunk is the last. Its leader would take the snapshot for installed, and its follower would
    ignore a failure to load it.
    """

    def __init__(self, shared: Shared, replication: Replication, commits: StateCommits, background: Background) -> None:
        self._config, self._clock, self._log, self._machine = shared.config, shared.clock, shared.log, shared.machine
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._replication, self._commits = replication, commits
        # The state is older than the log's start, so nothing can be applied until a snapshot comes.
        self.is_needed = self._machine.applied_index < self._log.base_index
        self._config.snapshot_dir.mkdir(parents=True, exist_ok=True)
        for leftover in self._config.snapshot_dir.glob("*.snapshot"):
            leftover.unlink()
        self.sender = SnapshotSender(self._config, self._machine, background, self._send_chunk, shared.questions)
        self.receiver = SnapshotReceiver(self._config, background, self._reply, self._install)
        # A chunk that has been read, until the library fetches it.
        self._ready: dict[int, peer_pb2.SnapshotChunk] = {}

    # --- the leader -------------------------------------------------------------------------------------------------

    def getTransmissionData(self, node: PeerNode) -> tuple[peer_pb2.SnapshotChunk, bool, bool] | None:
        progress = self._replication.progress[node]
        if progress.mode is not Mode.SNAPSHOT:
            progress.mode, progress.refill = Mode.SNAPSHOT, None
            self.resume(node.number)
        chunk = self._ready.pop(node, None)
        return None if chunk is None else (chunk, chunk.offset == 0, False)

    def cancelTransmisstion(self, node: PeerNode) -> None:
        """The library says this of every peer whose turn it is not. The replica reports real disconnections."""

    def resume(self, peer: int) -> None:
        """Starts the transfer that a peer waits for, unless it is under way."""
        if self._replication.progress[peer].mode is Mode.SNAPSHOT:
            self.sender.start(peer, self._clock.monotonic())

    def step(self, now_s: float) -> None:
        if self.sender.is_active:
            # The log waits for a transfer, so a silent peer's is given up until the peer answers again.
            for peer, progress in self._replication.progress.items():
                if now_s - progress.answered_s > SILENT_AFTER_S:
                    self.sender.stop(peer)
        self.sender.pump(now_s, self._log.base_index)

    def _send_chunk(self, peer: int, chunk: peer_pb2.SnapshotChunk) -> bool:
        self._ready[peer] = chunk
        return self._wire.post(peer, self._consensus.message_for(peer, up_to=0))

    def on_reply(self, peer: int, reply: peer_pb2.SnapshotReply) -> None:
        now_s = self._clock.monotonic()
        installed = self.sender.on_reply(peer, reply, now_s)
        if installed is None:
            self._replication.hear(peer, wire.next_node_idx())
        else:
            self._replication.on_installed(peer, installed)
            self._replication.progress[peer].refill = Refill(self._log.last_index - installed, now_s)

    # --- the follower -----------------------------------------------------------------------------------------------

    def setTransmissionData(self, data: tuple[int, peer_pb2.SnapshotChunk]) -> bool:
        leader, chunk = data
        if chunk.index <= self._log.commit_index and not self.is_needed:
            self.receiver.stop()
            self._reply(leader, peer_pb2.SnapshotReply(transfer=chunk.transfer, installed_index=chunk.index))
        else:
            self.receiver.on_chunk(leader, chunk)
        return False

    def _reply(self, leader: int, reply: peer_pb2.SnapshotReply) -> None:
        self._wire.tell_when_durable(leader, snapshot_reply=reply)

    def _install(self, leader: int, transfer: int, snapshot: Incoming) -> None:
        """Replaces the state first, then the log: `reconcile` mends a crash between them. A failure stops the node."""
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
            self.is_needed = False
            self._consensus.read_journal()
            self._roster.load(machine, log)
            self._commits.installed(index)
            logger.info("installed snapshot", extra={"index": index, "term": term, "leader": leader})
        self._reply(leader, peer_pb2.SnapshotReply(transfer=transfer, installed_index=index))

    # --- both -------------------------------------------------------------------------------------------------------

    def compact_log(self) -> None:
        """Moves the log's start. The state is durable on its own, so nothing has to be written for it."""
        config, log = self._config, self._log
        end = self._commits.safe_index
        if (hold := self.sender.hold_index) is not None:
            end = min(end, hold)
        for peer, progress in self._replication.progress.items():
            if progress.refill is None:
                continue
            match = self._consensus.match_index[peer]
            lacks = log.last_index - match
            # `log_keep_entries` is no measure here: large entries are cut off by their bytes long before.
            if lacks > CAUGHT_UP_ENTRIES and progress.refill.goes_on(lacks, self._clock.monotonic()):
                end = min(end, match)
            else:
                progress.refill = None
        at_most = min(end - log.base_index, config.compact_max_entries)
        if at_most > 0 and (len(log) > config.log_keep_entries or log.size_bytes > config.log_keep_bytes):
            log.compact_to(log.surplus_end(config.log_keep_entries, config.log_keep_bytes, at_most))
