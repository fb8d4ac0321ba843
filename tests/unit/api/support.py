"""An in-process node for tests: the real services on a real port, over the real state machine and store.

Only Raft is missing: a command is applied as soon as it is submitted. The clock advances only when a test moves it.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any, TypeVar

import grpc
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from raftsched.api.ports import ResultReader
from raftsched.api.server import ApiServer, Service
from raftsched.dispatch.cluster_view import ClusterView, DiskView, PeerView
from raftsched.dispatch.merging import as_create_many, merge
from raftsched.dispatch.ports import Proposal
from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model import levels
from raftsched.model.errors import DisksNearlyFull, NoQuorum, RaftschedError
from raftsched.model.tick_search import TickSearch
from raftsched.state.commands.create_many import is_single
from raftsched.state.machine import Machine
from raftsched.state.results import Leased, Rejected, Result, SessionOpened
from raftsched.store import id_columns, keys
from raftsched.store.environment import Store, View
from raftsched.v1 import cluster_pb2, cluster_pb2_grpc, execution_pb2_grpc, job_pb2_grpc, workflow_pb2_grpc
from tests.unit.levels import raise_level
from tests.waiting import DEADLINE_S

START_MS = 1_800_000_000_000
SESSION_TTL_MS = 10_000
R = TypeVar("R")


class LocalCore:
    """A fake raftsched.api.ports.Core.

    Tests set its attributes to simulate the behaviour of the node or of a worker.
    """

    def __init__(self, path: Path, map_size: int | None = 1 << 30, level: int = levels.HIGHEST) -> None:
        self.store = Store(path / "state", map_size=map_size)
        raise_level(self.store, level)
        self.machine = Machine(self.store, node_id=1)
        self.now_ms = START_MS
        self.health: int = cluster_pb2.NODE_HEALTH_SERVING
        self.dead_letter_quota = 0
        self.full_disk: DiskView | None = None
        self.verification: cluster_pb2.GetVerificationResponse | None = None
        self.has_quorum = True
        self.takes_work = True
        # Whether the node has been without a quorum for a long time, and has applied everything that it knows to be
        # committed.
        self.is_cut_off = True
        # The worker's response when it is asked to drop an execution, and (below) the requests that it has received.
        self.worker_response: bool | None = None
        self.asked: list[tuple[int, int, int]] = []
        self.submitted = 0
        # The leader's view of the members, the error with which it refuses changes, and the requested leadership
        # transfers.
        self.members = {1: "127.0.0.1:7001"}
        self.refusal: RaftschedError | None = None
        self.transfers: list[int | None] = []
        # The reads that are waiting for an index that has not been applied yet.
        self.waiting = 0
        self.node_id, self.peer_ids = 1, frozenset[int]()
        self.on_broadcasts: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        self.on_output: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        self.sent_broadcasts: list[tuple[int, peer_pb2.PeerMessage]] = []
        self._requests = 0
        self._changed = asyncio.Condition()

    async def submit(
        self,
        command: command_pb2.Command,
        ops: int = 1,
        timeout_s: float = 10.0,
        on_applied: ResultReader | None = None,
    ) -> Result:
        assert ops >= 1
        assert timeout_s >= 0
        if not self.has_quorum:
            raise NoQuorum()
        self.submitted += 1
        result = self.apply(command)
        if on_applied is not None and not isinstance(result, Rejected):
            on_applied(self.machine.view(), result)
        await self._notify_waiters()
        return result

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], timeout_s: float, on_applied: Callable[[View, Result], R]
    ) -> Sequence[tuple[Result, R | None]]:
        assert timeout_s >= 0
        responses: list[tuple[Result, R | None]] = []

        def on_result(result: Result) -> None:
            refused = isinstance(result, Rejected)
            responses.append((result, None if refused else on_applied(self.machine.view(), result)))

        def propose(one: Proposal) -> None:
            one.on_result(self.apply(one.command) if self.has_quorum else Rejected(NoQuorum()))

        proposals = [Proposal(command, 1, on_result) for command in commands]
        are_single = all(is_single(one.create_jobs) and not one.HasField("naming") for one in commands)
        if are_single:
            proposals = [*merge("create_many", [*map(as_create_many, proposals)], propose)]
        for one in proposals:
            propose(one)
        self.submitted += len(commands)
        await self._notify_waiters()
        return responses

    def send_to_peer(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        self.sent_broadcasts.append((peer, message))

    def refusal_of_work(self) -> DisksNearlyFull | None:
        return None if self.takes_work else DisksNearlyFull()

    async def read_barrier(self) -> int:
        if not self.has_quorum:
            raise NoQuorum()
        return self.machine.applied_index

    async def fresh(self) -> None:
        """Does nothing: each entry is committed when it is applied."""

    async def committed(self, index: int) -> None:
        if self.machine.applied_index < index:
            self.waiting += 1
            await self._notify_waiters()
            async with self._changed:
                await self._changed.wait_for(lambda: self.machine.applied_index >= index)
        self.machine.commit()

    async def status(self) -> ClusterView:
        return ClusterView(
            node_id=1,
            leader_id=1 if self.has_quorum else None,
            has_quorum=self.has_quorum,
            term=1,
            commit_index=self.machine.applied_index,
            applied_index=self.machine.applied_index,
            first_log_index=1,
            digest=self.machine.digest.hex(),
            now_ms=self.machine.now_ms,
            peers=tuple(
                PeerView(node_id, address, True, 0, is_voter=node_id == 1) for node_id, address in self.members.items()
            ),
            health=self.health,
            cluster_id="test",
            version="0.0",
            is_cut_off=self.is_cut_off and not self.has_quorum,
            dead_letter_quota=self.dead_letter_quota,
            full_disk=self.full_disk,
            verification=self.verification,
        )

    async def add_node(self, node_id: int, address: str, timeout_s: float) -> None:
        assert timeout_s > 0
        if self.refusal is not None:
            raise self.refusal
        self.members[node_id] = address
        self._apply_members()

    async def remove_node(self, node_id: int, timeout_s: float) -> None:
        assert timeout_s > 0
        if self.refusal is not None:
            raise self.refusal
        self.members.pop(node_id, None)
        self._apply_members()

    def _apply_members(self) -> None:
        members = [command_pb2.Member(node=node, address=address) for node, address in sorted(self.members.items())]
        self.apply_entry(command_pb2.Entry(membership=command_pb2.Membership(members=members).SerializeToString()))

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> None:
        assert timeout_s > 0
        if self.refusal is not None:
            raise self.refusal
        self.transfers.append(target)

    async def ask_worker(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        assert timeout_s > 0
        self.asked.append((session, execution, token))
        return self.worker_response

    async def until_waiting(self, reads: int) -> None:
        """Waits until the given number of reads are blocked on their index."""
        async with asyncio.timeout(DEADLINE_S), self._changed:
            await self._changed.wait_for(lambda: self.waiting >= reads)

    async def apply_nothing(self) -> None:
        """Applies an empty log entry."""
        self.machine.apply_entry(self.machine.applied_index + 1, 1, b"")
        await self._notify_waiters()

    async def _notify_waiters(self) -> None:
        async with self._changed:
            self._changed.notify_all()

    # --- single steps of the node's background loops and workers

    def apply(self, command: command_pb2.Command) -> Result:
        """Applies one command in its own log entry, without committing the store."""
        self._requests += 1
        command.origin, command.request = 1, self._requests
        entry = command_pb2.Entry(now_ms=self.now_ms, commands=[command.SerializeToString()])
        index = self.machine.applied_index + 1
        effects = self.machine.apply_entry(index, 1, entry.SerializeToString())
        (result,) = [result for request, result in effects.results if request == self._requests]
        return result

    def apply_entry(self, entry: command_pb2.Entry) -> None:
        self.machine.apply_entry(self.machine.applied_index + 1, 1, entry.SerializeToString())

    def apply_as(self, kind: type[R], command: command_pb2.Command) -> R:
        result = self.apply(command)
        assert isinstance(result, kind), result
        return result

    def fire(self, limit: int = 10_000) -> None:
        """Fires everything that is due."""
        fire = command_pb2.Fire(shards=range(keys.SHARDS), limit=limit)
        self.apply(command_pb2.Command(fire=fire))

    def open_session(self, worker: str = "w-1", queues: tuple[str, ...] = ("default",)) -> int:
        opened = command_pb2.OpenSession(worker=worker, queues=queues, ttl_ms=SESSION_TTL_MS)
        return self.apply_as(SessionOpened, command_pb2.Command(open_session=opened)).session

    def close_session(self, session: int) -> None:
        self.apply(command_pb2.Command(close_session=command_pb2.CloseSession(session=session)))

    def lease(self, session: int, queues: tuple[str, ...] = ("default",), limit: int = 1_000) -> Leased:
        lease = command_pb2.Lease(session=session, queues=queues, limit=limit, payload_bytes_limit=1 << 20)
        return self.apply_as(Leased, command_pb2.Command(lease=lease))

    def started(self, leased: Leased) -> None:
        block = command_pb2.LeasedBlock(token=leased.token, executions=id_columns.pack_ids(leased.executions))
        self.apply(command_pb2.Command(started=command_pb2.Started(blocks=[block], started_ms=self.now_ms)))

    def succeed(self, leased: Leased, started_ms: int = 0) -> None:
        times = id_columns.pack_ids([self.now_ms] * len(leased.executions))
        starts = id_columns.pack_ids([started_ms or self.now_ms] * len(leased.executions))
        block = command_pb2.CompletedBlock(
            token=leased.token, executions=id_columns.pack_ids(leased.executions), started_ms=starts, ended_ms=times
        )
        self.apply(command_pb2.Command(ack=command_pb2.Ack(blocks=[block])))

    def fail(self, leased: Leased, *, permanent: bool = True, error: str = "no such host") -> None:
        failures = [
            command_pb2.FailedExecution(
                token=leased.token,
                execution=execution,
                started_ms=self.now_ms,
                ended_ms=self.now_ms,
                error=error,
                permanent=permanent,
            )
            for execution in leased.executions
        ]
        self.apply(command_pb2.Command(fail=command_pb2.Fail(failures=failures)))


class Api:
    """A running node and a gRPC channel to it."""

    def __init__(self, core: LocalCore, server: ApiServer, channel: grpc.aio.Channel) -> None:
        self.core = core
        self.server = server
        self.channel = channel
        # "host:port"
        self.address = ""
        self.jobs = job_pb2_grpc.JobServiceStub(channel)
        self.executions = execution_pb2_grpc.ExecutionServiceStub(channel)
        self.cluster = cluster_pb2_grpc.ClusterServiceStub(channel)
        self.workflows = workflow_pb2_grpc.WorkflowServiceStub(channel)


@asynccontextmanager
async def running_api(
    path: Path, *, services: tuple[Service, ...] = (), level: int = levels.HIGHEST, **settings: Any
) -> AsyncIterator[Api]:
    """Runs a node for the duration of the block."""
    core = LocalCore(path, level=level)
    try:
        async with another_node(core, services=services, **settings) as api:
            yield api
    finally:
        core.machine.close()


@asynccontextmanager
async def another_node(core: LocalCore, *, services: tuple[Service, ...] = (), **settings: Any) -> AsyncIterator[Api]:
    """Runs a second API server on the same committed state. It has not responded to any write yet."""
    server = ApiServer(core, listen="127.0.0.1:0", services=services, wall_ms=lambda: core.now_ms, **settings)
    try:
        port = await server.start()
        await server.set_serving(True)
        options = (("grpc.max_receive_message_length", 64 << 20), ("grpc.max_send_message_length", 64 << 20))
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=options) as channel:
            api = Api(core, server, channel)
            api.address = f"127.0.0.1:{port}"
            yield api
    finally:
        await server.drain(0)


@contextmanager
def searching() -> Iterator[Collection[int]]:
    """Records which threads compute ticks during the block."""
    threads: set[int] = set()
    begin = TickSearch.__init__

    def note(search: TickSearch, *args: Any, **named: Any) -> None:
        threads.add(threading.get_ident())
        begin(search, *args, **named)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(TickSearch, "__init__", note)
        yield threads


class Refused:
    """The details of a failed call: status code, ErrorInfo, and the field in BadRequest ("" if there is none)."""

    code: grpc.StatusCode
    reason: str
    field: str
    message: str
    metadata: dict[str, str]


@asynccontextmanager
async def refused() -> AsyncIterator[Refused]:
    """Asserts that the call in the block fails. The yielded object has the error's details after the block."""
    reported = Refused()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        yield reported
    status = rpc_status.from_call(caught.value)
    assert status is not None, f"no details with {caught.value}"
    info, bad_request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
    assert status.details[0].Unpack(info)
    reported.code, reported.reason, reported.message = caught.value.code(), info.reason, status.message
    reported.metadata = dict(info.metadata)
    reported.field = ""
    if len(status.details) > 1:
        assert status.details[1].Unpack(bad_request)
        reported.field = bad_request.field_violations[0].field
