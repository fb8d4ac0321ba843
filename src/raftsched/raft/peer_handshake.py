"""Establishes connections between nodes: dialing, listening, authentication, and the first message.

After authentication, the dialing node introduces itself with a Hello message. The listening node admits it with
Welcome, or responds with a Refusal; tcp_peers.py makes that decision. A connection that fails authentication is closed
without any message. These steps block, so they run on threads of their own.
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
from functools import partial
from hmac import compare_digest
from typing import Literal

from raftsched.common import system
from raftsched.internal.v1 import peer_pb2
from raftsched.raft.mtu_probe import PROBE_EVERY_S, MtuProbe
from raftsched.raft.peer_auth import PREAMBLE_BYTES, SECRET_PREFIX, PeerAuth
from raftsched.raft.peer_connection import HANDSHAKE_TIMEOUT_S, PeerConnection, peer_address

logger = logging.getLogger(__name__)

# The time from one dial to the next grows slowly, so that a short outage is followed by a short wait.
FIRST_BACKOFF_S, BACKOFF_FACTOR, LONGEST_BACKOFF_S = 0.1, 1.1, 1.0
# The shortest time that a dial waits for TCP's handshake.
_LEAST_CONNECT_S = 0.25
# The most inbound handshakes in progress. A real node finishes its handshake at once, so the oldest one is the least
# likely to be a node's, and is dropped at the limit.
MAX_PENDING_HANDSHAKES = 64
# The errors of a failed dial. ValueError is raised for a malformed host name.
_DIAL_ERRORS = (OSError, ValueError)


class PeerDialer:
    """Dials one peer on a thread of its own. After each `dial`, it retries with backoff until the peer sends Welcome.

    `on_response` is called on that thread with the connection and each response. After a Welcome it takes over the
    connection; after a Refusal the connection is already closed. The thread is started once and kept, because starting
    one for each redial could fail while the process is out of threads. Between dials, it runs the probes of `mtu`.

    The core thread calls `dial` and `stop`, which touch only `_requests` and `_is_stopped`. The dialer's thread owns
    `_logged_problem`, and `_connect_s`, which is how long TCP's last successful handshake took.
    """

    def __init__(
        self,
        to: int,
        address: tuple[str, int],
        *,
        hello: Callable[[], peer_pb2.Hello],
        auth_methods: Callable[[], Sequence[PeerAuth]],
        on_response: Callable[[PeerConnection, peer_pb2.PeerMessage], None],
    ) -> None:
        """Starts the thread. Raises RuntimeError if that fails."""
        self._to = to
        self._address = address
        self._hello = hello
        self._auth_methods = auth_methods
        self._on_response = on_response
        self._logged_problem = ""
        self._connect_s = _LEAST_CONNECT_S
        self._is_stopped = threading.Event()
        # The thread's work. A number is a call of `dial`: the seconds to wait before the first attempt. None stops it.
        self._requests: queue.SimpleQueue[float | Literal["probe"] | None] = queue.SimpleQueue()
        self.mtu = MtuProbe(partial(connect, address, LONGEST_BACKOFF_S), partial(self._requests.put, "probe"))
        threading.Thread(target=self._run, name=f"dial-{to}", daemon=True).start()

    def dial(self, after_s: float = 0.0) -> None:
        self._requests.put(after_s)

    def stop(self) -> None:
        """Stops dialing. An attempt in flight may still call `on_response`."""
        self._is_stopped.set()
        self._requests.put(None)

    def _run(self) -> None:
        while (wait_s := self._probe_until_dial()) is not None:
            backoff_s = FIRST_BACKOFF_S
            while not self._is_stopped.wait(wait_s):
                next_s = time.monotonic() + backoff_s
                try:
                    if self._try_once(self._connect_timeout_s(backoff_s)):
                        break
                except _DIAL_ERRORS as error:
                    self._log_problem(str(error))
                wait_s, backoff_s = next_s - time.monotonic(), min(BACKOFF_FACTOR * backoff_s, LONGEST_BACKOFF_S)

    def _connect_timeout_s(self, backoff_s: float) -> float:
        """Returns how long a dial waits for TCP's handshake.

        TCP repeats a lost first packet only after a second or more, so an early dial gives up when the next one is due.
        Once the backoff is at its longest, a dial waits the full timeout, in case the network is merely slow.
        """
        if backoff_s >= LONGEST_BACKOFF_S:
            return HANDSHAKE_TIMEOUT_S
        return min(max(backoff_s, _LEAST_CONNECT_S, 4 * self._connect_s), HANDSHAKE_TIMEOUT_S)

    def _probe_until_dial(self) -> float | None:
        """Returns the next item of `_requests` that is not a probe."""
        while True:
            with suppress(queue.Empty):
                if (request := self._requests.get(timeout=PROBE_EVERY_S)) != "probe":
                    return request
            self.mtu.run()

    def _try_once(self, connect_within_s: float) -> bool:
        """Makes one attempt, and returns whether the peer sent Welcome. Raises one of `_DIAL_ERRORS`."""
        connection, response = self._handshake(connect_within_s)
        is_welcome = response.HasField("welcome")
        if is_welcome:
            self._logged_problem = ""
        else:
            connection.close()
            self._log_problem(response.refusal.problem or "the other end is not a node")
        self._on_response(connection, response)
        return is_welcome

    def _handshake(self, connect_within_s: float) -> tuple[PeerConnection, peer_pb2.PeerMessage]:
        """Connects and sends Hello with each authentication method in order, until the peer responds.

        Returns the connection and the response. Raises one of `_DIAL_ERRORS`.
        """
        problems = []
        for auth in self._auth_methods():
            began_s = time.monotonic()
            connected = connect(self._address, connect_within_s)
            self._connect_s = time.monotonic() - began_s
            try:
                connected.sendall(auth.preamble)
                if auth.tls is not None:
                    connected = auth.tls.client.wrap_socket(connected, server_hostname=self._address[0])
                connection = PeerConnection(connected, auth)
                connection.require_node()
                connection.send_blocking(peer_pb2.PeerMessage(hello=self._hello()))
                return connection, connection.receive_blocking()
            except _DIAL_ERRORS as error:
                connected.close()
                problems.append("cluster secret authentication failed" if auth.preamble else str(error))
        raise ConnectionError("; ".join(dict.fromkeys(problems)))

    def _log_problem(self, problem: str) -> None:
        # A repeated problem is logged only at debug level, because retries are frequent.
        level = logging.DEBUG if problem == self._logged_problem else logging.WARNING
        self._logged_problem = problem
        address = f"{self._address[0]}:{self._address[1]}"
        logger.log(level, "no connection to peer", extra={"peer": self._to, "address": address, "error": problem})


class PeerListener:
    """Accepts connections on the peer port of the node whose client address is `listen` ("host:port").

    One thread accepts, and starts a thread for each handshake. That thread calls `on_inbound` with the authenticated
    connection and its first message.
    """

    def __init__(
        self,
        listen: str,
        *,
        auth_methods: Callable[[], Sequence[PeerAuth]],
        on_inbound: Callable[[PeerConnection, peer_pb2.PeerMessage], None],
    ) -> None:
        self._listen = listen
        self._auth_methods = auth_methods
        self._on_inbound = on_inbound
        # The sockets whose handshakes are in progress, by sequence number, oldest first. The accepting thread and the
        # handshake threads share this dict without a lock, so each access is a single atomic operation.
        self._handshakes: OrderedDict[int, socket.socket] = OrderedDict()
        self._is_stopped = False
        self._listener: socket.socket | None = None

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
        self._is_stopped = True
        if self._listener is None:
            return
        # On Linux, only a shutdown interrupts the blocked `accept`. macOS refuses to shut a listening socket down, and
        # there the close interrupts it.
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _run(self) -> None:
        for number in itertools.count():
            try:
                self._accept(number)
            except (OSError, RuntimeError) as error:
                if self._is_stopped:
                    return
                if isinstance(error, ConnectionAbortedError):
                    # macOS reports a connection that was reset before it was accepted, as by a health check.
                    continue
                # The process may be out of file descriptors or threads. Some will be released, so the loop waits and
                # retries.
                logger.warning("cannot accept a connection", extra={"error": str(error)})
                time.sleep(LONGEST_BACKOFF_S)

    def _accept(self, number: int) -> None:
        assert self._listener is not None
        connected, _ = self._listener.accept()
        if len(self._handshakes) >= MAX_PENDING_HANDSHAKES:
            with suppress(KeyError, OSError):
                # The evicted handshake may just have finished or failed. The plain socket's shutdown is used, because
                # that of a TLS socket would destroy the TLS session while another thread reads from it.
                socket.socket.shutdown(self._handshakes.popitem(last=False)[1], socket.SHUT_RDWR)
        self._handshakes[number] = connected
        try:
            threading.Thread(
                target=self._handshake, args=(number, connected), name="peer-handshake", daemon=True
            ).start()
        except RuntimeError:
            self._handshakes.pop(number, None)
            connected.close()
            raise

    def _handshake(self, number: int, connected: socket.socket) -> None:
        try:
            auth = self._select_auth(connected)
            if auth.tls is not None:
                connected = auth.tls.server.wrap_socket(connected, server_side=True, do_handshake_on_connect=False)
                self._handshakes[number] = connected
                connected.do_handshake()
            connection = PeerConnection(connected, auth)
            connection.require_node()
            first = connection.receive_blocking()
        except OSError as error:
            logger.debug("inbound handshake failed", extra={"error": str(error)})
            connected.close()
        else:
            self._on_inbound(connection, first)
        finally:
            self._handshakes.pop(number, None)

    def _select_auth(self, connected: socket.socket) -> PeerAuth:
        """Reads the preamble, if any, and returns the authentication method that it selects.

        Raises OSError if this node does not accept that method.
        """
        connected.settimeout(HANDSHAKE_TIMEOUT_S)
        has_secret = connected.recv(1, socket.MSG_PEEK) == SECRET_PREFIX
        preamble = PeerConnection(connected).read(PREAMBLE_BYTES) if has_secret else b""
        for auth in self._auth_methods():
            if compare_digest(auth.preamble, preamble):
                return auth
        raise ConnectionError("the peer has none of this node's cluster secrets")


def connect(address: tuple[str, int], within_s: float = HANDSHAKE_TIMEOUT_S) -> socket.socket:
    """Connects without keeping a node on this machine from listening on the connection's source port.

    The kernel may choose the port of a node that is down, even of the one that is being dialed.
    """
    connected = socket.create_connection(address, within_s)
    connected.settimeout(HANDSHAKE_TIMEOUT_S)
    system.tune_socket(connected, socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return connected


def _listener(host: str, port: int) -> socket.socket:
    """Returns a listening socket. If the name has several addresses, it prefers the first IPv4 one; dialers try all."""
    if host in ("::", "*", ""):
        if socket.has_dualstack_ipv6():
            return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        return socket.create_server(("", port))
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = min(found, key=lambda one: one[0] != socket.AF_INET)
    return socket.create_server(address[:2], family=family)
