"""TCP proxies with which tests partition the network, without root. Each ordered pair of nodes has one proxy, a link.

A cut link buffers the traffic in both directions, and delivers it when the link is healed. The nodes see a silent
network, not closed connections. `Routes` are similar proxies from workers to nodes, which can drop responses.
"""

import asyncio
import threading
from collections.abc import Hashable, Iterable, Mapping
from typing import Generic, TypeVar

from tests.cluster.processes import free_ports
from tests.waiting import DEADLINE_S

CHUNK_BYTES = 1 << 16


K = TypeVar("K", bound=Hashable)


class _Link:
    """A proxy to one node.

    Traffic passes while `forwarding` is set. Traffic from the node also needs `responding` to be set.
    """

    def __init__(self, target: str) -> None:
        self._host, _, port = target.rpartition(":")
        self._port = int(port)
        self.forwarding = asyncio.Event()
        self.forwarding.set()
        self.responding = asyncio.Event()
        self.responding.set()
        # The rate of each direction of each connection; 0 for no limit.
        self.bytes_per_s = 0
        self._connections: set[asyncio.Task[None]] = set()

    def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.get_running_loop().create_task(self._proxy(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    def break_connections(self) -> None:
        """Closes all connections, and drops their buffered traffic. Responses pass again on new connections."""
        for task in self._connections:
            task.cancel()
        self.responding.set()

    async def _proxy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await self.forwarding.wait()
            far_reader, far_writer = await asyncio.open_connection(self._host, self._port)
        except (OSError, asyncio.CancelledError) as error:
            writer.close()
            if isinstance(error, asyncio.CancelledError):
                raise
            return
        await asyncio.gather(
            self._forward(reader, far_writer, self.forwarding),
            self._forward(far_reader, writer, self.forwarding, self.responding),
        )

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *gates: asyncio.Event) -> None:
        try:
            while data := await reader.read(CHUNK_BYTES):
                for gate in gates:
                    await gate.wait()
                if self.bytes_per_s:
                    await asyncio.sleep(len(data) / self.bytes_per_s)
                writer.write(data)
                await writer.drain()
        except OSError:
            # One end has died. Closing the writer notifies the other end.
            pass
        finally:
            writer.close()


class _Proxies(Generic[K]):
    """One link for each key of `targets`, to that key's address. A background thread serves them until `close`."""

    def __init__(self, targets: Mapping[K, str]) -> None:
        self._ports = dict(zip(targets, free_ports(len(targets)), strict=True))
        self._targets = dict(targets)
        self._links: dict[K, _Link] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._listen(), self._loop).result(DEADLINE_S)

    async def _listen(self) -> None:
        self._servers = []
        for key, port in self._ports.items():
            link = self._links[key] = _Link(self._targets[key])
            self._servers.append(await asyncio.start_server(link.connected, "127.0.0.1", port))

    def _address(self, key: K) -> str:
        return f"127.0.0.1:{self._ports[key]}"

    def throttle(self, bytes_per_s: int) -> None:
        for link in self._links.values():
            link.bytes_per_s = bytes_per_s

    def close(self) -> None:
        async def end() -> None:
            for server in self._servers:
                server.close()
            tasks = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(end(), self._loop).result(DEADLINE_S)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class Links(_Proxies[tuple[int, int]]):
    """All links between the nodes at `addresses`."""

    def __init__(self, addresses: Mapping[int, str]) -> None:
        super().__init__({(one, other): addresses[other] for one in addresses for other in addresses if one != other})
        self._nodes = list(addresses)

    def address(self, from_node: int, to_node: int) -> str:
        return self._address((from_node, to_node))

    def cut(self, one: int, other: int) -> None:
        """Stalls all traffic between two nodes, in both directions."""
        self._set(one, other, forwarding=False)

    def block_inbound(self, node: int) -> None:
        """Stalls the other nodes' connections to `node`, like a firewall that allows only outgoing connections."""
        for other in self._others(node):
            self._loop.call_soon_threadsafe(self._links[other, node].forwarding.clear)

    def heal(self, one: int, other: int) -> None:
        self._set(one, other, forwarding=True)

    def stall(self, from_node: int, to_node: int) -> None:
        """Buffers the messages of one direction, until `release`."""
        self._loop.call_soon_threadsafe(self._links[from_node, to_node].forwarding.clear)

    def release(self, from_node: int, to_node: int) -> None:
        self._loop.call_soon_threadsafe(self._links[from_node, to_node].forwarding.set)

    def break_connections(self, from_node: int, to_node: int) -> None:
        """Closes the connections of one direction, and drops their buffered messages."""
        self._loop.call_soon_threadsafe(self._links[from_node, to_node].break_connections)

    def is_forwarding(self, one: int, other: int) -> bool:
        return self._links[one, other].forwarding.is_set()

    def isolate(self, node: int) -> None:
        for other in self._others(node):
            self.cut(node, other)

    def heal_all(self) -> None:
        for one, other in self._links:
            self.heal(one, other)

    def _others(self, node: int) -> Iterable[int]:
        return (other for other in self._nodes if other != node)

    def _set(self, one: int, other: int, *, forwarding: bool) -> None:
        for pair in ((one, other), (other, one)):
            event = self._links[pair].forwarding
            self._loop.call_soon_threadsafe(event.set if forwarding else event.clear)


class Routes(_Proxies[int]):
    """Proxies from workers to the nodes. A test can cut them, or stall and drop only the responses."""

    @property
    def addresses(self) -> list[str]:
        return [self._address(node) for node in self._links]

    def cut(self) -> None:
        """Stalls all traffic in both directions, until `heal`."""
        for link in self._links.values():
            self._loop.call_soon_threadsafe(link.forwarding.clear)

    def heal(self) -> None:
        for link in self._links.values():
            self._loop.call_soon_threadsafe(link.forwarding.set)

    def stall_responses(self) -> None:
        """Buffers all responses of the nodes from now on."""
        for link in self._links.values():
            self._loop.call_soon_threadsafe(link.responding.clear)

    def drop_responses(self) -> None:
        """Closes every connection, and drops the buffered responses. New connections work."""
        for link in self._links.values():
            self._loop.call_soon_threadsafe(link.break_connections)
