"""Waits for the host names on which a node listens: a container's name may resolve only after its start."""

import asyncio
import logging
import socket

from raftsched.node.config import NodeConfig
from raftsched.raft.peer_connection import split_address

logger = logging.getLogger(__name__)

# Longer than name servers usually remember that a name is missing.
WAIT_S = 60.0
POLL_INTERVAL_S = 0.5


async def wait_for_dns(config: NodeConfig) -> None:
    """Returns after WAIT_S at the latest. Opening the port then reports the name."""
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
        # No waiting makes a name of this text.
        return False
    return False
