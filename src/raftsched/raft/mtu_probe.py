"""Finds out whether the link to a peer drops large packets, as behind a wrong MTU, and whether TCP will repair that.

A probe opens a connection and sends one full packet. An idle cluster sends nothing that large, so the fault would stay
hidden until the link is needed. The probe has a connection of its own, because it would block Raft's, on which small
messages still pass.
"""

import math
import socket
import time
from collections.abc import Callable
from contextlib import suppress

from raftsched.common import system

# While a peer is connected, its MTU is probed this often. A probe waits until a lost packet would have been
# retransmitted twice: this long on a LAN, and this many round trips on a slower network.
PROBE_EVERY_S, PROBE_WAIT_S, _PROBE_ROUND_TRIPS = 2.0, 0.7, 8
# A probe sends one full packet of these bytes. They are no handshake, so the peer just closes the connection.
_PROBE = b"\xff" * 10_000


class MtuProbe:
    """Probes the link to one peer. `connect` opens a connection, and `request_run` makes another thread call `run`.

    That thread changes all fields. The core thread only reads them, and sets `_is_busy` when it requests a run.
    """

    def __init__(self, connect: Callable[[], socket.socket], request_run: Callable[[], None]) -> None:
        self._connect = connect
        self._request_run = request_run
        # What the latest finished probe has found.
        self.drops_large_packets = False
        # Whether TCP on this machine retries with smaller packets. Each probe reads the setting again.
        self._tcp_adapts = system.tcp_adapts_packet_size()
        # Whether a probe is running or has been requested.
        self._is_busy = False
        # The monotonic time at which the latest probe's connection opened or failed to, and whether it has opened and
        # its packet has not got through.
        self._latest = -math.inf, False

    def run(self) -> None:
        """Probes once, and blocks until the result is known."""
        self._is_busy = True
        self._tcp_adapts = system.tcp_adapts_packet_size()
        self.drops_large_packets = self._loses_full_packet()
        self._is_busy = False

    def _loses_full_packet(self) -> bool:
        began_s, opened_s, is_lost = time.monotonic(), None, False
        # Any other failure shows on Raft's connection too. ValueError is raised for a malformed host name.
        with suppress(OSError, ValueError), self._connect() as probe:
            opened_s = time.monotonic()
            self._latest = opened_s, True
            probe.settimeout(max(PROBE_WAIT_S, _PROBE_ROUND_TRIPS * (opened_s - began_s)))
            probe.sendall(_PROBE[: probe.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)])
            try:
                probe.recv(1)
            except TimeoutError:
                is_lost = bool(system.retransmissions(probe))
        self._latest = time.monotonic() if opened_s is None else opened_s, is_lost
        return is_lost

    def tcp_will_repair(self, stalled_since_s: float) -> bool:
        """Whether a connection that has stalled since this monotonic time should wait for TCP to send smaller packets.

        That is so if a probe has connected during the stall, and its full packet has not got through. In a partition no
        probe connects, and after a partition its packet arrives.

        The core thread calls this throughout the stall. The first call requests a probe, so that the answer is known
        before the connection would be replaced. While the answer is yes, probes follow each other without a pause.
        """
        if not self._tcp_adapts:
            return False
        probed_s, is_undelivered = self._latest
        is_current = probed_s >= stalled_since_s
        if (is_undelivered or not is_current) and not self._is_busy:
            self._is_busy = True
            self._request_run()
        return is_current and is_undelivered
