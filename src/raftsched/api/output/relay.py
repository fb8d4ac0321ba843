"""Passes a request for live output to its worker, through this node or through a peer.

A worker usually has a stream to every node. Behind a load balancer, or with a single address, it has not. Queries and
replies may be lost, which is the same as a worker that does not respond.
"""

import asyncio
import itertools
import secrets
from collections.abc import Collection
from contextlib import suppress

from raftsched.api.ports import Core
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.internal.v1.peer_pb2 import OutputQuery, OutputReply, PeerMessage
from raftsched.v1.worker_pb2 import OutputRequest

# For the node that has reached the worker last time, and then again for all others.
TIMEOUT_S = 1.0
_REMEMBERED_ROUTES = 1_000


class OutputRelay:
    """Only the event loop uses it."""

    def __init__(self, core: Core, hub: WorkerHub) -> None:
        self._core, self._hub = core, hub
        # A restarted node must not take a reply to its predecessor for its own.
        self._ids = itertools.count(secrets.randbits(62))
        # By id of each open query: where its replies go, each with its node.
        self._replies: dict[int, asyncio.Queue[tuple[int, OutputReply]]] = {}
        # By session: the node that has last reached it. The oldest entry comes first.
        self._routes: dict[int, int] = {}
        self._asking: set[asyncio.Task[None]] = set()
        core.on_output = self._receive

    async def ask(self, session: int, request: OutputRequest) -> OutputReply:
        """Returns the response of the session's worker, or an empty reply if no node has reached it."""
        nodes = {self._core.node_id, *self._core.peer_ids}
        first = {self._routes.pop(session, self._core.node_id)} & nodes
        for asked in (first, nodes - first):
            if found := await self._ask_nodes(asked, OutputQuery(id=next(self._ids), session=session, request=request)):
                self._routes[session], reply = found
                if len(self._routes) > _REMEMBERED_ROUTES:
                    del self._routes[next(iter(self._routes))]
                return reply
        return OutputReply()

    async def _ask_nodes(self, nodes: Collection[int], query: OutputQuery) -> tuple[int, OutputReply] | None:
        replies = self._replies[query.id] = asyncio.Queue[tuple[int, OutputReply]]()
        try:
            for node in nodes:
                self._send(node, PeerMessage(output_query=query))
            with suppress(TimeoutError):
                async with asyncio.timeout(TIMEOUT_S):
                    for _ in nodes:
                        node, reply = await replies.get()
                        if reply.HasField("chunk") or reply.is_unsupported:
                            return node, reply
            return None
        finally:
            del self._replies[query.id]

    def _send(self, node: int, message: PeerMessage) -> None:
        if node == self._core.node_id:
            self._receive(node, message)
        else:
            self._core.send_to_peer(node, message)

    def _receive(self, node: int, message: PeerMessage) -> None:
        if message.HasField("output_query"):
            self._asking.add(task := asyncio.create_task(self._ask_worker(node, message.output_query)))
            task.add_done_callback(self._asking.discard)
        elif (replies := self._replies.get(message.output_reply.id)) is not None:
            replies.put_nowait((node, message.output_reply))

    async def _ask_worker(self, node: int, query: OutputQuery) -> None:
        reply = OutputReply(id=query.id)
        if (stream := self._hub.newest_stream(query.session)) is not None:
            reply.is_unsupported = stream.output is None
            if stream.output is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(TIMEOUT_S):
                        reply.chunk.CopyFrom(await stream.output.ask(query.request))
        self._send(node, PeerMessage(output_reply=reply))
