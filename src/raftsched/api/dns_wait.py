"""Waits at startup until the host names that the node listens on resolve in DNS.

A container's name may be registered only after the container has started. `run.py` calls this before it opens any port.
"""

import asyncio
import logging
import socket

from raftsched.node.config import NodeConfig
from raftsched.raft.peer_connection import split_address

logger = logging.getLogger(__name__)

# Longer than name servers usually cache a negative lookup.
WAIT_S = 60.0
POLL_INTERVAL_S = 0.5


async def wait_for_dns(config: NodeConfig) -> None:
    """Waits until the listen addresses resolve, for at most WAIT_S. If a name is still missing, opening the
    port fails.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + WAIT_S
    for host in {split_address(address)[0] for address in (config.listen, config.http.listen)} - {"", "*"}:
        has_logged = False
        while _is_missing(host) and loop.time() < end_s:
            if not has_logged:
                has_logged = True
                logger.warning("waiting for this node's name to resolve", extra={"host": host, "at_most_s": WAIT_S})
            await asyncio.sleep(POLL_INTERVAL_S)


def _is_missing(host: str) -> bool:
    try:
        socket.getaddrinfo(host, None)
    except socket.gaierror:
        return True
    except UnicodeError:
        # The text is not a valid host name, so waiting would not help.
        return False
    return False
