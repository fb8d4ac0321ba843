"""pysyncobj's transport: translates between its dictionaries and protobuf, and holds messages back for the disk."""

from collections import deque
from typing import Any

from pysyncobj.transport import Transport

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards
from raftsched.raft.journal import JournalEntry
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerNode, PeerTransport

# A message in the library's form. Only this file builds them, so no peer can reach the branches that unpickle.
Message = dict[str, Any]


def append_entries(term: int, prev: int, prev_term: int, entries: list[JournalEntry], commit_index: int) -> Message:
    return {
        "type": "append_entries",
        "term": term,
        "prevLogIdx": prev,
        "prevLogTerm": prev_term,
        "entries": entries,
        "commit_index": commit_index,
    }


def serialized(term: int, chunk: tuple[int, peer_pb2.SnapshotChunk] | None) -> Message:
    """A leader and its chunk for the serializer, or only a sign of life. Neither commits anything."""
    return {"type": "append_entries", "term": term, "serialized": chunk, "commit_index": 0}


def next_node_idx(index: int = 0, *, success: bool = False, reset: bool = False) -> Message:
    """A follower's answer. Without arguments it is only a sign of life."""
    return {"type": "next_node_idx", "next_node_idx": index, "success": success, "reset": reset}


def request_vote(term: int, last_index: int, last_term: int) -> Message:
    return {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}


def later_term(term: int) -> Message:
    """A request that can get no vote, so the library takes nothing but the term from it."""
    return request_vote(term, -1, -1)


def response_vote(term: int) -> Message:
    return {"type": "response_vote", "term": term}


def timeout_now(term: int) -> Message:
    return {"type": "timeout_now", "term": term}


def _encode(message: Message, term: int) -> peer_pb2.PeerMessage:
    encoded = peer_pb2.PeerMessage(term=term)
    match message["type"]:
        case "append_entries" if message.get("serialized"):
            encoded.snapshot_chunk.CopyFrom(message["serialized"][0])
        case "append_entries":
            append = encoded.append
            append.commit_index = message["commit_index"]
            # A heartbeat during a snapshot names no entry: the logs have only their start in common.
            append.prev_index, append.prev_term = message.get("prevLogIdx", 0), message.get("prevLogTerm", 0)
            for command, _, entry_term, checksum in message.get("entries", ()):
                append.entries.add(term=entry_term, command=command, checksum=checksum)
        case "next_node_idx" if message["success"]:
            reply = encoded.append_reply
            reply.success, reply.match_index = True, message["next_node_idx"] - 1
        case "next_node_idx":
            encoded.append_reply.hint_index = max(0, message["next_node_idx"] - 1)
        case "request_vote":
            request = encoded.vote_request
            request.for_term = message["term"]
            request.last_index, request.last_term = message["last_log_index"], message["last_log_term"]
        case "response_vote":
            encoded.vote_reply.for_term, encoded.vote_reply.granted = message["term"], True
        case "timeout_now":
            encoded.timeout_now.SetInParent()
        case other:
            raise ImpossibleState(f"pysyncobj sent a message of the unexpected type {other}")
    return encoded


class _Nodes(dict[int, PeerNode]):
    """Nodes by number, made on first use, since members come and go."""

    def __missing__(self, number: int) -> PeerNode:
        node = self[number] = PeerNode(number)
        return node


class Wire(Transport):  # type: ignore[misc]
    """The library's messages become drafts. A part adds the fields that the library lacks, then posts the draft."""

    def __init__(self, peers: PeerTransport, log: RaftLog) -> None:
        super().__init__(None, None, [])
        self._peers, self._log = peers, log
        self.nodes = _Nodes()
        self.connected: frozenset[int] = frozenset()
        self._drafts: list[peer_pb2.PeerMessage] = []
        # Messages that wait for a flush not asked for yet, and for a flush under way, by its ticket.
        self._unflushed: list[tuple[int, peer_pb2.PeerMessage]] = []
        self._held: deque[tuple[int, list[tuple[int, peer_pb2.PeerMessage]]]] = deque()

    # --- towards the library ----------------------------------------------------------------------------------------

    def admit_one(self, peer: int) -> None:
        """The library sends for as long as a peer is connected. This connects a peer for one message."""
        self._onNodeConnected(self.nodes[peer])

    def send(self, node: PeerNode, message: Message) -> bool:
        self._drafts.append(_encode(message, self._log.term))
        self._onNodeDisconnected(node)
        return True

    def take_drafts(self) -> list[peer_pb2.PeerMessage]:
        drafts, self._drafts = self._drafts, []
        return drafts

    # --- towards the peers ------------------------------------------------------------------------------------------

    def has_room(self, to: int) -> bool:
        return self._peers.has_room(self.nodes[to])

    def post(self, to: int, message: peer_pb2.PeerMessage) -> bool:
        """Sends a message that claims nothing about this node's disk. False when it surely will not arrive."""
        return to in self.connected and self._peers.send(self.nodes[to], message)

    def post_when_durable(self, to: int, message: peer_pb2.PeerMessage) -> None:
        """Sends a message about this node's entries, term or vote, once all changes so far are on disk."""
        self._unflushed.append((to, message))

    def tell(self, to: int, **body: Any) -> bool:
        return self.post(to, peer_pb2.PeerMessage(term=self._log.term, **body))

    def tell_when_durable(self, to: int, **body: Any) -> None:
        self.post_when_durable(to, peer_pb2.PeerMessage(term=self._log.term, **body))

    def flush_log(self) -> None:
        """Asks for one flush for all changes and messages so far."""
        ticket = self._log.flush()
        if self._unflushed:
            self._held.append((ticket, self._unflushed))
            self._unflushed = []
        self.release_flushed()

    def release_flushed(self) -> None:
        while self._held and guards.is_flushed(self._log, self._held[0][0]):
            for to, message in self._held.popleft()[1]:
                # A later leader may have replaced the entries that an older answer confirms.
                if message.term == self._log.term:
                    self.post(to, message)
