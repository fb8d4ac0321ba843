"""Looks up and caches the IP addresses of a host, and decides which of them a new socket tries first."""

import asyncio
import contextlib
import encodings.idna  # noqa: F401 Otherwise the first getaddrinfo imports it, perhaps while another thread forks.
import ipaddress
import os
import socket
import threading
from concurrent.futures import Future
from typing import Any

from google.rpc import code_pb2

from raftsched.client.errors import Unavailable
from raftsched.client.transport import blocking
from raftsched.client.transport.addresses import host_and_port

# An address family, and an address of that family.
Endpoint = tuple[socket.AddressFamily, Any]

# The name is looked up again after this time, and after each failure of a connection.
_MAX_AGE_S = 30.0
# An event loop that has an earlier result waits this long for a new one.
_REFRESH_WAIT_S = 0.25


class Resolver:
    """The endpoints of one address. Threads share it without a lock; a race costs a lookup or an attempt."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.host, self._port = host_and_port(address) or ("", 0)
        # The result of the last successful lookup, with the time at which each endpoint last failed, or 0.
        self._failed_s: dict[Endpoint, float] = {}
        self._expires_s = 0.0
        # The error of the last failed lookup.
        self._problem = ""
        # The latest lookup that an event loop has started, and the id of its process.
        self._lookup: tuple[Future[None], int] | None = None

    async def endpoints(self) -> list[Endpoint]:
        """Returns the endpoints, with the latest to fail last. Raises Unavailable if no lookup has ever succeeded."""
        if not self._failed_s or blocking.now_s() >= self._expires_s:
            self._expires_s = blocking.now_s() + _MAX_AGE_S
            if blocking.is_active():
                with blocking.interruptible(TimeoutError, InterruptedError):
                    self._look_up()
            elif _is_ip_address(self.host):
                self._look_up()
            else:
                await self._look_up_in_thread()
        if not (failed_s := self._failed_s):
            raise Unavailable(f"DNS resolution failed for {self.address}: {self._problem}", code=code_pb2.UNAVAILABLE)
        return sorted(failed_s, key=failed_s.__getitem__)

    def failed(self, endpoint: Endpoint) -> None:
        self._expires_s = 0.0
        if endpoint in (failed_s := self._failed_s):
            failed_s[endpoint] = blocking.now_s()

    def _look_up(self) -> None:
        """Asks the system's resolver, which has its own timeouts and cannot be cut short."""
        try:
            found = socket.getaddrinfo(self.host, self._port, type=socket.SOCK_STREAM)
        except (TimeoutError, InterruptedError):
            # Only a signal handler raises these.
            raise
        except (OSError, UnicodeError) as error:
            self._problem = str(error)
        else:
            self._failed_s = {(family, to): self._failed_s.get((family, to), 0.0) for family, *_, to in found}

    async def _look_up_in_thread(self) -> None:
        """Uses a thread that ends with the lookup, because the application may occupy the loop's default executor."""

        def look_up() -> None:
            try:
                self._look_up()
            finally:
                done.set_result(None)

        if (lookup := self._lookup) is None or lookup[1] != os.getpid() or lookup[0].done():
            done: Future[None] = Future()
            # One waiter's cancellation cannot cancel a running future for the others.
            done.set_running_or_notify_cancel()
            threading.Thread(target=look_up, name="raftsched-lookup", daemon=True).start()
            lookup = self._lookup = done, os.getpid()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_REFRESH_WAIT_S if self._failed_s else None):
                await asyncio.wrap_future(lookup[0])


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
