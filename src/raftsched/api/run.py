"""Runs one node until it is told to stop: opens the core, serves, follows health, drains on SIGTERM or SIGINT."""

import asyncio
import gc
import logging
import os
import secrets
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

import lmdb

from raftsched.api.alerts.delivery_loop import DeliveryLoop
from raftsched.api.alerts.sender import Sender
from raftsched.api.credential_reload import grpc_credentials, https_context, reload_credentials
from raftsched.api.dns_wait import wait_for_dns
from raftsched.api.executions.worker_service import WorkerService, worker_settings
from raftsched.api.http.listener import open_listener
from raftsched.api.http.server import HttpServer
from raftsched.api.server import ApiServer, Service
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.internal.v1 import command_pb2
from raftsched.node.config import NodeConfig
from raftsched.node.core import Core
from raftsched.node.credentials.files import Credentials
from raftsched.node.open_files import raise_open_files_limit
from raftsched.node.status_warnings import warnings_of
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.state.results import LeaseEnded
from raftsched.store.environment import unusable
from raftsched.v1 import cluster_pb2, worker_pb2, worker_pb2_grpc

logger = logging.getLogger(__name__)

# The core thread and the loop share one interpreter lock: how long one may keep the other waiting.
SWITCH_INTERVAL_S = 0.0005
DRAIN_POLL_INTERVAL_S = 0.05
HEALTH_POLL_INTERVAL_S = 1.0
# Leadership goes to another node before this one stops; an election that takes longer is not waited for.
LEADERSHIP_TRANSFER_S = 3.0
# For answers that are on their way when all calls have ended.
LAST_RESPONSES_S = 0.5


class Node:
    """The parts of one node and their order of starting and stopping."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._stop_asked = asyncio.Event()
        self._core_gone = asyncio.Event()
        self._health_changed = asyncio.Event()
        self._failure: BaseException | None = None
        self._hub = WorkerHub(lambda relayed: self._core.relay_cancel(relayed))

    async def run(self) -> None:
        """Returns after a clean stop. Otherwise raises the error that stopped the node."""
        credentials = Credentials(self._config)
        await wait_for_dns(self._config)
        listener = open_listener(self._config, https_context(credentials.https))
        config = replace(self._config, http=replace(self._config.http, url=listener.url if listener else ""))
        for warning in warnings_of(config) + credentials.status().warnings:
            logger.warning("%s", warning)
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        peers = TcpPeers(
            node_id=config.node_id,
            peers=dict(config.peers),
            cluster_id=config.cluster_id,
            run=1 + secrets.randbits(63),
            listen=config.listen,
            deliver=lambda call: self._core.post(call),
            auth_methods=credentials.peer_auth_methods(),
            routes=config.routes,
        )
        self._core = Core(config, peers, loop, self, credentials.status)
        settings = worker_settings(config)
        self._workers = WorkerService(self._core, self._hub, settings, raise_open_files_limit())
        await self._core.start()
        server = ApiServer(
            self._core,
            listen=config.listen,
            services=(
                Service(
                    worker_pb2.DESCRIPTOR.services_by_name["WorkerService"].full_name,
                    lambda grpc_server: worker_pb2_grpc.add_WorkerServiceServicer_to_server(self._workers, grpc_server),
                ),
            ),
            credentials=grpc_credentials(credentials),
            wall_ms=self._core.wall_ms,
            alerts=config.alerts,
            auth=config.auth,
        )
        http = HttpServer(self._core, server, config, listener) if listener else None
        deliveries = asyncio.create_task(self._deliver_alerts())
        renewals = asyncio.create_task(reload_credentials(credentials, peers.set_auth_methods))
        try:
            await server.start()
            if http:
                await http.start()
            peers.start()
            health = asyncio.create_task(self._publish_health(server))
            await self._wait_for_end()
            health.cancel()
            await self._drain(server, http, peers)
        finally:
            deliveries.cancel()
            renewals.cancel()
            if http:
                await http.stop()
            peers.stop()
            await self._core.stop()
            await server.drain(0)
        if self._failure is not None:
            raise self._failure

    def _on_signal(self) -> None:
        """The first signal asks for a drain. The second ends it: confirmed changes are on a majority's disks anyway."""
        if self._stop_asked.is_set():
            logger.warning("stopping at once, on a second signal")
            logging.shutdown()
            os._exit(1)
        self._stop_asked.set()

    async def _wait_for_end(self) -> None:
        waits = [asyncio.create_task(event.wait()) for event in (self._stop_asked, self._core_gone)]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for wait in waits:
            wait.cancel()

    async def _deliver_alerts(self) -> None:
        config, core = self._config, self._core
        sender = Sender(config.alerts, config.cluster_id)
        delivery_loop = DeliveryLoop(
            core, sender, node_id=config.node_id, leads=lambda: core.is_leader, wall_ms=core.wall_ms
        )
        core.on_delivery_queue_changed = delivery_loop.wake
        await delivery_loop.run()

    async def _publish_health(self, server: ApiServer) -> None:
        while True:
            self._health_changed.clear()
            await server.set_serving(self._core.health == cluster_pb2.NODE_HEALTH_SERVING)
            # A core thread that hangs tells nothing.
            with suppress(TimeoutError):
                async with asyncio.timeout(HEALTH_POLL_INTERVAL_S):
                    await self._health_changed.wait()

    async def _drain(self, server: ApiServer, http: HttpServer | None, peers: TcpPeers) -> None:
        """Leadership and workers go to other nodes, calls under way are answered, then the peers are let go."""
        if self._core_gone.is_set():
            return
        logger.info("draining", extra={"grace_s": self._config.drain_grace_s})
        await server.set_serving(False)
        self._core.drain()
        self._workers.drain()
        if not self._core.is_alone:
            await self._until(lambda: not self._core.is_leader, LEADERSHIP_TRANSFER_S)
        await self._until(lambda: self._hub.stream_count == 0, self._config.drain_grace_s)
        if http:
            http.drain()
        refusing = asyncio.create_task(server.drain(self._config.drain_grace_s))
        await self._until(lambda: server.calls_in_flight == 0, self._config.drain_grace_s)
        peers.stop()
        # Watchers of this node's health have been told, and never hang up.
        await server.drain(LAST_RESPONSES_S)
        await refusing
        logger.info("drained")

    async def _until(self, condition: Callable[[], bool], at_most_s: float) -> None:
        """Waits for `condition`, but no longer than `at_most_s`: a node that must stop stops."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + at_most_s
        while not condition() and loop.time() < end_s:  # noqa: ASYNC110 The condition changes in other threads and processes, which set no event.
            await asyncio.sleep(DRAIN_POLL_INTERVAL_S)

    # --- calls from the core thread, on the loop

    def lease_ended(self, ended: LeaseEnded) -> None:
        self._hub.lease_ended(ended)

    def session_ended(self, session: int, reason: str) -> None:
        self._hub.session_ended(session, reason)

    def health_changed(self) -> None:
        self._health_changed.set()

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None:
        self._hub.cancel_relayed(relayed)

    async def ask_to_drop(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        return await self._hub.ask_to_drop(session, execution, token, timeout_s)

    def core_stopped(self, error: BaseException | None) -> None:
        self._failure = error
        self._core_gone.set()


def run_node(config: NodeConfig) -> None:
    """Runs a node in this process until SIGTERM or SIGINT. Raises what made it stop otherwise: StoreCorrupt for damage
    alone, OtherFormat, OSError where the system did not let it read or write."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    # A full collection would stop all threads for some 40 ms, just to walk through the imported modules.
    gc.freeze()
    # A batch makes thousands of short-lived tuples. At the default of 700 they are walked through several times.
    gc.set_threshold(20_000)
    try:
        asyncio.run(Node(config).run())
    except lmdb.Error as error:
        if isinstance(refusal := unusable(config.data_dir, error), OSError):
            raise refusal from error
        raise
