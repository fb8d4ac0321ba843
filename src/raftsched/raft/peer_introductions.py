"""Establishes connections between nodes: dialing, listening, authentication, and the first message.

These steps block, so they run on threads of their own. A client that fails authentication is disconnected without any
message. Authenticated connections are passed to tcp_peers.py, which decides whether to admit the peer.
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
# The most inbound handshakes in progress. A real node finishes at once, so at the limit the oldest one is dropped.
MAX_STRANGERS = 64
# The errors of a failed dial. ValueError is raised for a malformed host name.
_NOT_REACHED = (OSError, ValueError)


class PeerDialer:
    """Dials one peer on a thread of its own. After each `dial`, it retries with backoff until the peer sends Welcome.

    `on_response` is called on that thread with the connection and each response. After a Welcome it takes over the
    connection; after a Refusal the connection is already closed. The thread is started up front, because the process
    may be out of threads when a connection is lost.

    The core thread calls `dial` and `stop`, which touch only `_dial_delays` and `_is_stopped`. The dialer's thread owns
    `_logged_problem`.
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
        """Starts the thread. Raises RuntimeError if that fails."""
        self._to = to
        self._address = address
        self._hello = hello
        self._proofs = proofs
        self._on_answer = on_answer
        self._told = ""
        self._is_over = threading.Event()
        # One item for each call of `dial`: the seconds to wait before the first attempt. None stops the thread.
        self._orders: queue.SimpleQueue[float | None] = queue.SimpleQueue()
        threading.Thread(target=self._run, name=f"dial-{to}", daemon=True).start()

    def dial(self, after_s: float = 0.0) -> None:
        self._orders.put(after_s)

    def stop(self) -> None:
        """Stops dialing. An attempt in flight may still call `on_response`."""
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
        """Makes one attempt, and returns whether the peer sent Welcome. Raises one of `_DIAL_ERRORS`."""
        connection, answer = self._introduce()
        is_welcome = answer.HasField("welcome")
        if is_welcome:
            self._told = ""
        else:
            connection.close()
            self._tell(answer.refusal.problem or "the other end is not a node")
        self._on_answer(connection, answer)
        return is_welcome

    def _introduce(self) -> tuple[PeerConnection, peer_pb2.PeerMessage]:
        """Connects and sends Hello with each authentication method in order, until the peer responds.

        Returns the connection and the response. Raises one of `_DIAL_ERRORS`.
        """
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
                problems.append("cluster secret authentication failed" if proof.opening else str(error))
        raise ConnectionError("; ".join(dict.fromkeys(problems)))

    def _tell(self, problem: str) -> None:
        # A repeated problem is logged only at debug level, because retries are frequent.
        level = logging.DEBUG if problem == self._told else logging.WARNING
        self._told = problem
        address = f"{self._address[0]}:{self._address[1]}"
        logger.log(level, "no connection to peer", extra={"peer": self._to, "address": address, "error": problem})


class PeerDoor:
    """Accepts connections on the peer port of the node whose client address is `listen` ("host:port").

    One thread accepts, and starts a thread for each handshake. That thread calls `on_inbound` with the authenticated
    connection and its first message.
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
        # The sockets whose handshakes are in progress, by sequence number, oldest first. The accepting thread and the
        # handshake threads share this dict without a lock, so each access is a single atomic operation.
        self._strangers: OrderedDict[int, socket.socket] = OrderedDict()
        self._is_over = False

    def open(self) -> None:
        """Starts listening. Raises OSError if the address cannot be bound."""
        host, port = peer_address(self._listen)
        try:
            self._listener = _listener(host, port)
        except OSError as error:
            raise OSError(f"cannot listen on {host}:{port}, for other nodes: {error.strerror or error}") from error
        logger.info("listening for other nodes", extra={"host": host, "port": port})
        threading.Thread(target=self._run, name="peer-listener", daemon=True).start()

    def close(self) -> None:
        self._is_over = True
        # The shutdown interrupts the blocked `accept`, which closing alone does not.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _run(self) -> None:
        for number in itertools.count():
            try:
                self._take(number)
            except (OSError, RuntimeError) as error:
                if self._is_over:
                    return
                # The process may be out of file descriptors or threads. Some will be released, so the loop waits and
                # retries.
                logger.warning("cannot accept a connection", extra={"error": str(error)})
                time.sleep(LONGEST_BACKOFF_S)

    def _take(self, number: int) -> None:
        connected, _ = self._listener.accept()
        if len(self._strangers) >= MAX_STRANGERS:
            with suppress(KeyError, OSError):
                # The evicted handshake may just have finished or failed. The plain socket's shutdown is used, because
                # that of a TLS socket would destroy the TLS session while another thread reads from it.
                socket.socket.shutdown(self._strangers.popitem(last=False)[1], socket.SHUT_RDWR)
        self._strangers[number] = connected
        try:
            threading.Thread(target=self._hear, args=(number, connected), name="peer-handshake", daemon=True).start()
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
            logger.debug("inbound handshake failed", extra={"error": str(error)})
            connected.close()
        else:
            self._on_caller(connection, first)
        finally:
            self._strangers.pop(number, None)

    def _proof_of(self, connected: socket.socket) -> Proof:
        """Reads the preamble, if any, and returns the authentication method that it selects.

        Raises OSError if this node does not accept that method.
        """
        connected.settimeout(PATIENCE_S)
        has_secret = connected.recv(1, socket.MSG_PEEK) == SECRET_MARK
        opening = PeerConnection(connected).read(OPENING_BYTES) if has_secret else b""
        for proof in self._proofs():
            if compare_digest(proof.opening, opening):
                return proof
        raise ConnectionError("the peer has none of this node's cluster secrets")


def _listener(host: str, port: int) -> socket.socket:
    """Returns a listening socket. If the name has several addresses, it prefers the first IPv4 one; dialers try all."""
    if host in ("::", "*", ""):
        if socket.has_dualstack_ipv6():
            return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        return socket.create_server(("", port))
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = min(found, key=lambda one: one[0] != socket.AF_INET)
    return socket.create_server(address[:2], family=family)
