"""Adapts the peer transport to pysyncobj, and defers messages until the log is flushed.

The library's messages are dicts, and those on the network are protobuf. The functions here build the dicts that the
library receives, and `Wire` encodes the dicts that it sends.
"""

from collections import deque
from typing import Any

from pysyncobj.transport import Transport

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards
from raftsched.raft.journal import JournalEntry
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerNode, PeerTransport

# A message in the library's format. Only this file builds them, and only from known fields, so a peer cannot send one
# that makes the library unpickle data.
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
    """Returns a snapshot message for the library, with `chunk` as (leader id, chunk).

    With None, the message only makes the library accept its sender as the leader. Neither advances the commit index.
    """
    return {"type": "append_entries", "term": term, "serialized": chunk, "commit_index": 0}


def next_node_idx(index: int = 0, *, success: bool = False, reset: bool = False) -> Message:
    """Returns a follower's reply to AppendEntries. Without arguments, it only shows that the follower is alive."""
    return {"type": "next_node_idx", "next_node_idx": index, "success": success, "reset": reset}


def request_vote(term: int, last_index: int, last_term: int) -> Message:
    return {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}


def later_term(term: int) -> Message:
    """Returns a vote request that can never be granted, so that the library only adopts its term."""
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
            # A heartbeat during a snapshot transfer has no previous entry, so it is sent with index 0 and term 0.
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
    """The PeerNode for each node id, created on first use, since members come and go."""

    def __missing__(self, number: int) -> PeerNode:
        node = self[number] = PeerNode(number)
        return node


class Wire(Transport):  # type: ignore[misc]
    """The library's transport, and the sender of every Raft message. Only the core thread uses it.

    What the library sends is not transmitted, but collected as a *draft*. The caller takes the draft, adds the fields
    that the library lacks, and passes it to `post` or `post_when_durable`.

    Invariant: a message given to `post_when_durable` is sent only after all earlier log changes are on disk, and only
    if the term has not changed meanwhile. Such messages keep their order.
    """

    def __init__(self, peers: PeerTransport, log: RaftLog) -> None:
        super().__init__(None, None, [])
        self._peers, self._log = peers, log
        self.nodes = _Nodes()
        # The peers with an open outbound connection. `Replica` updates it.
        self.connected: frozenset[int] = frozenset()
        # The messages that the current library call has produced. `Consensus` takes them when the call returns.
        self._drafts: list[peer_pb2.PeerMessage] = []
        # Deferred (peer, message) pairs. `flush_log` moves them from `_unflushed` to `_awaiting_flush`, where they are
        # grouped by the ticket (sequence number) of the log flush that they wait for.
        self._unflushed: list[tuple[int, peer_pb2.PeerMessage]] = []
        self._awaiting_flush: deque[tuple[int, list[tuple[int, peer_pb2.PeerMessage]]]] = deque()

    # --- towards the library ------------------------------------------------------------------------------------------

    def connect_for_one_message(self, peer: int) -> None:
        """Shows a peer to the library as connected, until `send` is called for it.

        The library keeps sending while a peer is connected, so this limits it to one message.
        """
        self._onNodeConnected(self.nodes[peer])

    def send(self, node: PeerNode, message: Message) -> bool:
        self._drafts.append(_encode(message, self._log.term))
        self._onNodeDisconnected(node)
        return True

    def take_drafts(self) -> list[peer_pb2.PeerMessage]:
        drafts, self._drafts = self._drafts, []
        return drafts

    # --- towards the peers --------------------------------------------------------------------------------------------

    def has_capacity(self, to: int) -> bool:
        return self._peers.has_capacity(self.nodes[to])

    def post(self, to: int, message: peer_pb2.PeerMessage) -> bool:
        """Sends a message that makes no claim about this node's disk. Returns False if it will certainly not arrive."""
        return to in self.connected and self._peers.send(self.nodes[to], message)

    def post_when_durable(self, to: int, message: peer_pb2.PeerMessage) -> None:
        """Sends a message about this node's entries, term or vote, once all changes so far are on disk."""
        self._unflushed.append((to, message))

    def post_body(self, to: int, **body: Any) -> bool:
        """Like `post`, for a new message with the current term and the given body, such as `forward=...`."""
        return self.post(to, peer_pb2.PeerMessage(term=self._log.term, **body))

    def post_body_when_durable(self, to: int, **body: Any) -> None:
        self.post_when_durable(to, peer_pb2.PeerMessage(term=self._log.term, **body))

    def flush_log(self) -> None:
        """Starts one flush for all log changes so far, and sends the deferred messages whose flush has finished."""
        ticket = self._log.flush()
        if self._unflushed:
            self._awaiting_flush.append((ticket, self._unflushed))
            self._unflushed = []
        self.release_flushed()

    def release_flushed(self) -> None:
        while self._awaiting_flush and guards.is_flushed(self._log, self._awaiting_flush[0][0]):
            for to, message in self._awaiting_flush.popleft()[1]:
                # A message from an earlier term is dropped: a later leader may have overwritten the entries that it
                # acknowledges.
                if message.term == self._log.term:
                    self.post(to, message)
