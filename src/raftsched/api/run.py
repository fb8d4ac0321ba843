"""Runs one node process: starts the core thread and the servers, publishes health, and drains on SIGTERM or SIGINT.

The command line calls `run_node`. This module fixes the order in which the parts of a node start and stop.
"""

import asyncio
import gc
import logging
import os
import secrets
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

import lmdb

from raftsched.api.access.service import sign_in_of
from raftsched.api.alerts.delivery_loop import DeliveryLoop
from raftsched.api.alerts.sender import Sender
from raftsched.api.credential_reload import grpc_credentials, https_context, reload_credentials
from raftsched.api.event_loop import NodeEventLoop
from raftsched.api.executions.worker_service import WorkerService, worker_settings
from raftsched.api.http.listener import open_listener
from raftsched.api.http.server import HttpServer
from raftsched.api.server import ApiServer, Service
from raftsched.common import system
from raftsched.model.errors import Settled, Unsettled
from raftsched.node.config import NodeConfig
from raftsched.node.conversion.checks import check_start
from raftsched.node.conversion.engine import ConvertingEngine
from raftsched.node.conversion.machine import remove_stand_in
from raftsched.node.core import Core
from raftsched.node.credentials.files import Credentials
from raftsched.node.engine import Engine
from raftsched.node.open_files import raise_open_files_limit
from raftsched.node.removal_note import RemovalNote
from raftsched.node.status_warnings import warnings_of
from raftsched.raft.peer_connection import split_address
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.store.environment import is_corruption, unusable
from raftsched.v1 import cluster_pb2, worker_pb2, worker_pb2_grpc

logger = logging.getLogger(__name__)

# The core thread and the event loop share the GIL. This interval bounds how long either can keep the other waiting.
SWITCH_INTERVAL_S = 0.0005
DRAIN_POLL_INTERVAL_S = 0.05
HEALTH_POLL_INTERVAL_S = 1.0
# How long a draining leader waits for the leadership transfer before it continues to shut down.
LEADERSHIP_TRANSFER_S = 3.0
# After the last call has ended, the time allowed for responses that are still being sent.
LAST_RESPONSES_S = 0.5


# How long a starting node waits for its host names to appear in DNS. This is longer than name servers usually cache a
# negative lookup.
DNS_WAIT_S = 60.0
DNS_POLL_INTERVAL_S = 0.5


class Node:
    """Owns the parts of one node, and starts and stops them in order. Also receives the core thread's notifications."""

    def __init__(self, config: NodeConfig, engine_type: type[Engine], stop_asked: asyncio.Event) -> None:
        self._config, self._engine_type, self._stop_asked = config, engine_type, stop_asked
        self._core_gone = asyncio.Event()
        self._health_changed = asyncio.Event()
        self._failure: BaseException | None = None

    async def run(self) -> None:
        """Runs the node, and returns after a clean stop. Otherwise raises the error that stopped the node."""
        credentials = await asyncio.to_thread(Credentials, self._config)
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
        self._core = Core(config, peers, loop, self, credentials.status, self._engine_type)
        settings = worker_settings(config)
        self._workers = WorkerService(self._core, self._core.hub, settings, raise_open_files_limit())
        try:
            await self._core.start()
        except Unsettled as unsettled:
            peers.close()
            if listener:
                listener.socket.close()
            await asyncio.to_thread(check_start, config, unsettled.level, credentials.peer_auth_methods)
            raise
        if self._engine_type is Engine:
            await asyncio.to_thread(remove_stand_in, config.data_dir)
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
            hub=self._core.hub,
            sign_in=sign_in_of(
                config.auth,
                serves_http=listener is not None,
                requires_certificates=config.tls is not None and config.tls.require_client_certificate,
            ),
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
        """Starts a graceful drain on the first signal, and exits at once on the second.

        An immediate exit loses nothing, since every confirmed write is on a majority's disks.
        """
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
        removal_note = RemovalNote(self._config.data_dir)
        while True:
            self._health_changed.clear()
            await server.set_serving(self._core.health == cluster_pb2.NODE_HEALTH_SERVING)
            await removal_note.follow(self._core.health)
            # Also poll, because a hung core thread cannot report that its health has changed.
            with suppress(TimeoutError):
                async with asyncio.timeout(HEALTH_POLL_INTERVAL_S):
                    await self._health_changed.wait()

    async def _drain(self, server: ApiServer, http: HttpServer | None, peers: TcpPeers) -> None:
        """Stops gracefully: moves leadership and workers to other nodes, finishes calls in flight, then disconnects
        peers.
        """
        if self._core_gone.is_set():
            return
        logger.info("draining", extra={"grace_s": self._config.drain_grace_s})
        await server.set_serving(False)
        self._core.drain()
        self._workers.drain()
        if not self._core.is_alone:
            await self._until(lambda: not self._core.is_leader, LEADERSHIP_TRANSFER_S)
        await self._until(lambda: self._core.hub.stream_count == 0, self._config.drain_grace_s)
        if http:
            http.drain()
        refusing = asyncio.create_task(server.drain(self._config.drain_grace_s))
        await self._until(lambda: server.calls_in_flight == 0, self._config.drain_grace_s)
        peers.stop()
        # Clients that watch this node's health have received NOT_SERVING, but never close their streams. Cut them off.
        await server.drain(LAST_RESPONSES_S)
        await refusing
        logger.info("drained")

    async def _until(self, condition: Callable[[], bool], at_most_s: float) -> None:
        """Polls until `condition` is true or `at_most_s` has passed.

        A timeout is not an error: the shutdown continues.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + at_most_s
        while not condition() and loop.time() < end_s:  # noqa: ASYNC110 Other threads and processes change the condition, and set no event.
            await asyncio.sleep(DRAIN_POLL_INTERVAL_S)

    # --- notifications from the core thread, delivered on the event loop

    def health_changed(self) -> None:
        self._health_changed.set()

    def core_stopped(self, error: BaseException | None) -> None:
        self._failure = error
        self._core_gone.set()


def run_node(config: NodeConfig) -> None:
    """Runs a node in this process until SIGTERM or SIGINT.

    If anything else stops the node, raises that error: StoreCorrupt only for corrupt data, OtherFormat for data in a
    format that this release cannot use, and OSError if the operating system refused a read or write.
    """
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    # Exempt the imported modules from garbage collection. Traversing them would stop all threads for about 40 ms in
    # each full collection.
    gc.freeze()
    # A batch of jobs allocates thousands of short-lived tuples. At the default threshold of 700, the garbage
    # collector would traverse them several times. A far higher one would let cycles keep too many large requests alive.
    gc.set_threshold(20_000)
    # The copies of one job's payload are worth reusing, but those of large batches would pile up.
    system.limit_heap_reuse(6 << 20)
    try:
        with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
            runner.run(_run_with_fitting_machine(config))
    except lmdb.Error as error:
        if isinstance(refusal := unusable(config.data_dir, error), OSError) or is_corruption(error):
            raise refusal from error
        raise


async def _run_with_fitting_machine(config: NodeConfig) -> None:
    """Runs the node, and starts it again whenever it begins or ends a conversion (node/conversion/)."""
    engine_type, stop_asked = Engine, asyncio.Event()
    while not stop_asked.is_set():
        try:
            await Node(config, engine_type, stop_asked).run()
            return
        except Unsettled:
            logger.info("the data is of an earlier release, so the node loads the rules that convert it")
            engine_type = ConvertingEngine
        except Settled:
            logger.info("the data is converted")
            engine_type = Engine


async def wait_for_dns(config: NodeConfig) -> None:
    """Waits until the host names that the node listens on resolve, for at most DNS_WAIT_S.

    A container's name may be registered only after the container has started, so the node waits before it opens any
    port. If a name is still missing afterwards, opening the port fails.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + DNS_WAIT_S
    for host in {split_address(address)[0] for address in (config.listen, config.http.listen)} - {"", "*"}:
        has_logged = False
        while _is_missing_in_dns(host) and loop.time() < end_s:
            if not has_logged:
                has_logged = True
                logger.warning("waiting for this node's name to resolve", extra={"host": host, "at_most_s": DNS_WAIT_S})
            await asyncio.sleep(DNS_POLL_INTERVAL_S)


def _is_missing_in_dns(host: str) -> bool:
    try:
        socket.getaddrinfo(host, None)
    except socket.gaierror:
        return True
    except UnicodeError:
        # `host` is not a valid host name. It does not count as missing, because the caller would then wait in vain for
        # it to appear in DNS.
        return False
    return False
