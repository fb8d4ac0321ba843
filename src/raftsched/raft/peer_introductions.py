"""How connections between nodes begin: names are looked up, keys exchanged and first words waited for, on threads.

A stranger that lacks the proof is hung up on here, and is sent no message. The result is handed over;
tcp_peers.py decides who may speak to whom.
"""

import itertools
import logging
import queue
import socket
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from hmac import compare_digest

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.peer_connection import PATIENCE_S, PeerConnection, peer_address
from raftsched.raft.peer_proofs import OPENING_BYTES, SECRET_MARK, Proof

logger = logging.getLogger(__name__)

FIRST_BACKOFF_S = 0.1
LONGEST_BACKOFF_S = 1.0
# The most callers that may be waiting to introduce themselves. A node does so at once, so the longest silent goes.
MAX_STRANGERS = 64
# The latter for hosts that cannot be a name.
_NOT_REACHED = (OSError, ValueError)


class PeerDialer:
    """Each time `dial` is called, calls one node until it lets this one in.

    `on_answer` gets each answer, Welcome or Refusal, with the connection: after a Welcome to keep, else closed. It is
    called on the dialer's thread, which is there from the beginning: later there might be none to be had.
    """

    def __init__(
        self,
        to: int,
        address: tuple[str, int],
        *,
        hello: Callable[[], peer_pb2.Hello],
        proofs: Callable[[], Sequence[Proof]],
        on_answer: Callable[[PeerConnection, peer_pb2.PeerMessage], None],
    ) -> None:
        """Raises RuntimeError when there is no thread for it."""
        self._to = to
        self._address = address
        self._hello = hello
        self._proofs = proofs
        self._on_answer = on_answer
        self._told = ""
        self._is_over = threading.Event()
        # How long to wait before the first call; None ends the thread.
        self._orders: queue.SimpleQueue[float | None] = queue.SimpleQueue()
        threading.Thread(target=self._run, name=f"dial-{to}", daemon=True).start()

    def dial(self, after_s: float = 0.0) -> None:
        self._orders.put(after_s)

    def stop(self) -> None:
        """An answer may still come, of a call that was under way."""
        self._is_over.set()
        self._orders.put(None)

    def _run(self) -> None:
        while (wait_s := self._orders.get()) is not None:
            backoff_s = FIRST_BACKOFF_S
            while not self._is_over.wait(wait_s):
                try:
                    if self._call():
                        break
                except _NOT_REACHED as error:
                    self._tell(str(error))
                wait_s, backoff_s = backoff_s, min(2 * backoff_s, LONGEST_BACKOFF_S)

    def _call(self) -> bool:
        """Whether this node was let in. Raises _NOT_REACHED."""
        connection, answer = self._introduce()
        is_welcome = answer.HasField("welcome")
        if is_welcome:
            self._told = ""
        else:
            connection.close()
            self._tell(answer.refusal.problem or "the other end is no node")
        self._on_answer(connection, answer)
        return is_welcome

    def _introduce(self) -> tuple[PeerConnection, peer_pb2.PeerMessage]:
        """Tries this node's proofs in turn, until the other node answers. Raises _NOT_REACHED."""
        problems = []
        for proof in self._proofs():
            connected = socket.create_connection(self._address, PATIENCE_S)
            try:
                connected.sendall(proof.opening)
                if proof.tls is not None:
                    connected = proof.tls.client.wrap_socket(connected, server_hostname=self._address[0])
                connection = PeerConnection(connected, proof)
                connection.require_node()
                connection.tell(peer_pb2.PeerMessage(hello=self._hello()))
                return connection, connection.hear()
            except _NOT_REACHED as error:
                connected.close()
                problems.append("it does not prove this node's cluster secret" if proof.opening else str(error))
        raise ConnectionError("; ".join(dict.fromkeys(problems)))

    def _tell(self, problem: str) -> None:
        # Each reason is logged once: the next try comes soon.
        level = logging.DEBUG if problem == self._told else logging.WARNING
        self._told = problem
        address = f"{self._address[0]}:{self._address[1]}"
        logger.log(level, "no connection to peer", extra={"peer": self._to, "address": address, "error": problem})


class PeerDoor:
    """Takes calls where a node that serves at `listen` ("host:port") has its port for nodes.

    `on_caller` gets each connection with its first words, on a thread of its own.
    """

    def __init__(
        self,
        listen: str,
        *,
        proofs: Callable[[], Sequence[Proof]],
        on_caller: Callable[[PeerConnection, peer_pb2.PeerMessage], None],
    ) -> None:
        self._listen = listen
        self._proofs = proofs
        self._on_caller = on_caller
        # The silent callers by number, oldest first. The door and their threads share the dict, by atomic steps.
        self._strangers: OrderedDict[int, socket.socket] = OrderedDict()
        self._is_over = False

    def open(self) -> None:
        """Raises OSError when the address cannot be had."""
        host, port = peer_address(self._listen)
        try:
            self._listener = _listener(host, port)
        except OSError as error:
            raise OSError(f"cannot listen on {host}:{port}, for other nodes: {error.strerror or error}") from error
        logger.info("listening for other nodes", extra={"host": host, "port": port})
        threading.Thread(target=self._run, name="peer-door", daemon=True).start()

    def close(self) -> None:
        self._is_over = True
        # Ends the `accept` that waits; closing alone does not.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _run(self) -> None:
        for number in itertools.count():
            try:
                self._take(number)
            except (OSError, RuntimeError) as error:
                if self._is_over:
                    return
                # Out of files or threads, perhaps: others will be given back.
                logger.warning("cannot take a connection", extra={"error": str(error)})
                time.sleep(LONGEST_BACKOFF_S)

    def _take(self, number: int) -> None:
        connected, _ = self._listener.accept()
        if len(self._strangers) >= MAX_STRANGERS:
            with suppress(KeyError, OSError):
                # The caller may have just introduced itself, or left. A TLS socket's own shutdown would take the
                # session from under its reader.
                socket.socket.shutdown(self._strangers.popitem(last=False)[1], socket.SHUT_RDWR)
        self._strangers[number] = connected
        try:
            threading.Thread(target=self._hear, args=(number, connected), name="peer-caller", daemon=True).start()
        except RuntimeError:
            self._strangers.pop(number, None)
            connected.close()
            raise

    def _hear(self, number: int, connected: socket.socket) -> None:
        try:
            proof = self._proof_of(connected)
            if proof.tls is not None:
                connected = proof.tls.server.wrap_socket(connected, server_side=True, do_handshake_on_connect=False)
                self._strangers[number] = connected
                connected.do_handshake()
            connection = PeerConnection(connected, proof)
            connection.require_node()
            first = connection.hear()
        except OSError as error:
            logger.debug("a caller did not introduce itself", extra={"error": str(error)})
            connected.close()
        else:
            self._on_caller(connection, first)
        finally:
            self._strangers.pop(number, None)

    def _proof_of(self, connected: socket.socket) -> Proof:
        """The proof that the caller is about to give. Raises OSError unless this node accepts it."""
        connected.settimeout(PATIENCE_S)
        has_secret = connected.recv(1, socket.MSG_PEEK) == SECRET_MARK
        opening = PeerConnection(connected).read(OPENING_BYTES) if has_secret else b""
        for proof in self._proofs():
            if compare_digest(proof.opening, opening):
                return proof
        raise ConnectionError("the caller has no cluster secret of this node")


def _listener(host: str, port: int) -> socket.socket:
    """Listens. For a name with several addresses it takes the first of IPv4, which callers try too."""
    if host in ("::", "*", ""):
        if socket.has_dualstack_ipv6():
            return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        return socket.create_server(("", port))
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = min(found, key=lambda one: one[0] != socket.AF_INET)
    return socket.create_server(address[:2], family=family)
