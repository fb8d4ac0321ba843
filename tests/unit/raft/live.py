"""Replicas that run as in production: with a core thread, a log on disk, a flush thread, and TCP on loopback."""

import asyncio
import queue
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any, TypeVar

from raftsched.internal.v1 import command_pb2
from raftsched.raft.background import ThreadBackground
from raftsched.raft.config import RaftConfig
from raftsched.raft.log import RaftLog
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth
from raftsched.raft.replica import Replica
from raftsched.raft.tcp_peers import TcpPeers
from raftsched.state.results import Done, Effects
from tests.unit.raft.support import ChainMachine

T = TypeVar("T")


class WallClock:
    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic(self) -> float:
        return time.monotonic()


class EchoMachine(ChainMachine):
    """A state machine that returns a result for each applied command, on the node that proposed it."""

    def __init__(self, path: Path, node_id: int) -> None:
        super().__init__(path)
        self.node_id = node_id

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        before = len(self.commands)
        super().apply_entry(index, term, entry)
        effects = Effects()
        for data in self.commands[before:]:
            command = command_pb2.Command.FromString(data)
            if command.origin == self.node_id:
                effects.results.append((command.request, Done()))
        return effects


class LiveNode:
    """One replica on its own thread. `call` runs a function on that thread."""

    def __init__(
        self,
        number: int,
        directory: Path,
        addresses: dict[int, str],
        *,
        cluster_id: str = "test",
        auth: PeerAuth = NO_AUTH,
        **settings: Any,
    ) -> None:
        self.number = number
        self.directory = directory
        self.addresses = addresses
        self.reports: list[tuple[int, bytes]] = []
        self.error: Exception | None = None
        self._settings = settings
        self._inbox: queue.SimpleQueue[Callable[[], Any]] = queue.SimpleQueue()
        self._waiting: dict[int, Future[None]] = {}
        # Request numbers start at the time, so that they differ from those of an earlier process.
        self._requests = time.time_ns()
        self._is_stopping = False
        self.peers = TcpPeers(
            node_id=number,
            peers=addresses,
            cluster_id=cluster_id,
            run=time.time_ns(),
            listen=addresses[number],
            deliver=self._deliver,
            auth_methods=(auth,),
        )
        self.peers.on_report = lambda node, data: self.reports.append((node, data))
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._opened: Future[None] = Future()

    async def start(self) -> None:
        self._thread.start()
        await asyncio.wrap_future(self._opened)
        self.peers.start()

    async def stop(self) -> None:
        self.peers.stop()
        self._deliver(self._stop)
        await asyncio.to_thread(self._thread.join)

    def _stop(self) -> None:
        self._is_stopping = True

    def _deliver(self, call: Callable[[], Any]) -> None:
        self._inbox.put(call)
        self.peers.wake()

    def _run(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        self.machine = EchoMachine(self.directory / "state.json", self.number)
        log = RaftLog(self.directory / "log", background=ThreadBackground(self.peers.wake, name="log"))
        self.replica = Replica(
            RaftConfig(
                node_id=self.number, peers=self.addresses, snapshot_dir=self.directory / "snapshots", **self._settings
            ),
            log=log,
            machine=self.machine,
            transport=self.peers,
            clock=WallClock(),
            rng=random.Random(self.number),
            on_effects=self._on_effects,
            background=ThreadBackground(self.peers.wake, name="files"),
        )
        self._opened.set_result(None)
        wait_s = 0.0
        try:
            while not self._is_stopping:
                self.peers.wait(wait_s if self._inbox.empty() else 0.0)
                try:
                    while True:
                        self._inbox.get_nowait()()
                except queue.Empty:
                    pass
                wait_s = self.replica.tick()
        except Exception as error:  # noqa: BLE001  the test checks it
            self.error = error
        self.peers.close()
        self.replica.destroy()
        log.close()

    def _on_effects(self, effects: Effects) -> None:
        for request, _ in effects.results:
            # A restarted node replays requests of its earlier process, for which nothing waits.
            if (future := self._waiting.pop(request, None)) is not None and future.set_running_or_notify_cancel():
                future.set_result(None)

    def call(self, function: Callable[[], T]) -> "Future[T]":
        future: Future[T] = Future()
        self._deliver(lambda: future.set_result(function()))
        return future

    def propose(self, payload: str = "") -> "Future[None]":
        """Proposes a command, from any thread. The future completes when this node has applied it."""
        future: Future[None] = Future()

        def propose() -> None:
            self._requests += 1
            self._waiting[self._requests] = future
            command = command_pb2.Command(origin=self.number, request=self._requests)
            command.open_session.worker = payload
            self.replica.propose(command.SerializeToString(), 1)

        self._deliver(propose)
        return future

    def read_barrier(self) -> "Future[int | None]":
        future: Future[int | None] = Future()
        self._deliver(lambda: self.replica.read_barrier(future.set_result))
        return future
