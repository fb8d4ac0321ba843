"""Starts a single-node core for a test, with a stub for the API layer."""

import asyncio
from pathlib import Path

from raftsched.node.config import NodeConfig
from raftsched.node.core import Core
from raftsched.raft.tcp_peers import TcpPeers


class LoopCallbacks:
    """A stub of the core's callbacks, which records only that the core has stopped."""

    def __init__(self) -> None:
        self.stopped: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()

    def health_changed(self) -> None: ...

    def core_stopped(self, error: BaseException | None) -> None:
        self.stopped.set_result(error)


async def started(directory: Path) -> tuple[Core, LoopCallbacks]:
    config = NodeConfig(node_id=1, data_dir=directory, listen="127.0.0.1:1", peers={1: "127.0.0.1:1"})
    peers = TcpPeers(
        node_id=1,
        peers=config.peers,
        cluster_id="test",
        run=1,
        listen=config.listen,
        deliver=lambda call: core.post(call),
    )
    callbacks = LoopCallbacks()
    core = Core(config, peers, asyncio.get_running_loop(), callbacks)
    await core.start()
    return core, callbacks
