"""ClusterService: this node's view of the cluster, health, data verification, backups and membership changes.

The health report is built in `api/health/`, the assessment of ports in `protection.py`, and backups in `backup.py`.

Each membership change or leadership transfer is made once per `request_id`, and gets an audit record.
"""

import asyncio
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from heapq import nlargest
from itertools import chain, islice
from typing import cast

from raftsched.api.access.guard import call_of
from raftsched.api.audit.changes import arguments
from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.cluster import protection
from raftsched.api.cluster.backup import Backups
from raftsched.api.core_gate import SERVES_NOTHING, CoreGate
from raftsched.api.health.verdict import HealthChecker
from raftsched.api.jobs.messages import optional_duration, optional_timestamp, timestamp
from raftsched.dispatch.cluster_view import ClusterView, DiskView
from raftsched.inputs.validate import check_node_address, check_node_id
from raftsched.internal.v1 import command_pb2
from raftsched.model import grants
from raftsched.model.errors import BackupNotRead, NodeNotReady, NotAMember, RaftschedError
from raftsched.model.zones import database_version
from raftsched.node import removal_note
from raftsched.state.machine import Machine
from raftsched.state.queries.backlogs import queue_figures
from raftsched.state.queries.cluster import WorkerRecord, counts, kept, list_workers, oldest_due_ms, queue_names
from raftsched.state.results import Repeated, VerificationStarted
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.v1 import access_pb2, audit_pb2, cluster_pb2, cluster_pb2_grpc, job_pb2

# The maximum number of queues in a status response. A client may by mistake give each job its own queue, and the
# response must still fit into a message.
MAX_QUEUES = 1_000
# The size budget for handler names in a response. Ten thousand workers may each have hundreds of handlers.
MAX_HANDLER_BYTES = 2 << 20
# A backup is aborted if its client reads nothing for this long. Even a slow disk or network accepts a chunk sooner.
BACKUP_UNREAD_S = 60.0


class ClusterService(cluster_pb2_grpc.ClusterServiceServicer):
    """The gRPC servicer for the cluster.

    It reports status even while the node refuses other calls, so operators see why.
    """

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._backups = Backups(gate.core)
        self._health = HealthChecker(gate.core, wall_ms)

    async def GetStatus(
        self, request: cluster_pb2.GetStatusRequest, context: RpcContext
    ) -> cluster_pb2.GetStatusResponse:
        known = await self._cluster_view(request, context)
        # Counting the leases of ten thousand workers takes seconds. Do it on a thread, so that the event loop still
        # receives their heartbeats.
        status = await asyncio.to_thread(self._status, known)
        call = call_of(context)
        # The list of open ports would help an attacker, so only those who can close them see it.
        if call is None or call.binding is None or grants.is_cluster_admin(call.binding):
            access = self._core.machine.access
            has_admin = bool(call and call.guard.node_grants) or any(
                _is_lasting_admin_token(one.grant) for one in access.by_name.values()
            )
            status.protection.CopyFrom(protection.assess(known.peers, access.mode, has_admin=has_admin))
            status.warnings.extend(protection.warnings_of(status.protection))
        return status

    async def GetHealth(
        self, request: cluster_pb2.GetHealthRequest, context: RpcContext
    ) -> cluster_pb2.GetHealthResponse:
        known = await self._cluster_view(request, context)
        return await self._health.verdict(
            known, self._alarms(known, self._core.machine.counters.dead_letters), request.read
        )

    async def _cluster_view(
        self, request: cluster_pb2.GetStatusRequest | cluster_pb2.GetHealthRequest, context: RpcContext
    ) -> ClusterView:
        # Do not wait for a linearizable read on a node whose data is corrupt or whose core thread has stalled. It will
        # not catch up, and its status is what operators need most.
        if request.HasField("read") and self._core.health not in SERVES_NOTHING:
            wait = self._gate.wait_readable if request.read.linearizable else self._gate.wait_for_index
            await wait(request.read, context)
        return await self._core.status()

    def _status(self, known: ClusterView) -> cluster_pb2.GetStatusResponse:
        machine = self._core.machine
        with self._core.store.read(allow_placeholder=True) as view:
            now = counts(view)
            other_rows = kept(view)
            oldest = oldest_due_ms(view)
            workers = list_workers(view)
            figures = queue_figures(view, machine.queues, known.now_ms)
            ready = dict(machine.ready_by_queue) | {name: figures.stats(name).ready for name in figures.backlogs}
            queues = _queues(queue_names(view, MAX_QUEUES), ready, workers)
        status = cluster_pb2.GetStatusResponse(
            node=known.node_id,
            leader=known.leader_id or 0,
            has_quorum=known.has_quorum,
            term=known.term,
            commit_index=known.commit_index,
            applied_index=known.applied_index,
            first_log_index=known.first_log_index,
            state_digest=known.digest,
            replicated_clock=timestamp(known.now_ms),
            clock_ahead=optional_duration(known.clock.ahead_ms),
            clock_set_back_time=optional_timestamp(known.clock.rewound_to_ms),
            clock_set_back_by=optional_duration(known.clock.rewound_by_ms),
            version=known.version,
            level=known.level.current,
            highest_level=known.level.highest,
            level_held_back_by=known.level.held_back_by,
            nodes=_nodes(known),
            shard_owners=machine.shard_owners,
            queues=queues,
            workers=worker_messages(workers, machine),
            jobs=now.jobs,
            executions=now.executions,
            dead_letters=now.dead_letters,
            oldest_due_time=optional_timestamp(oldest),
            health=cast("cluster_pb2.NodeHealth", known.health),
            cluster_id=known.cluster_id,
            warnings=known.warnings,
            waits_for=known.waits_for,
            time_zone_database=database_version(),
            alarms=self._alarms(known, now.dead_letters),
            kept=cluster_pb2.Kept(
                skipped_ranges=other_rows.skipped_ranges,
                attempts=other_rows.attempts,
                request_ids=other_rows.request_ids,
                dedup_keys=other_rows.dedup_keys,
                sessions=other_rows.sessions,
            ),
        )
        if known.health == cluster_pb2.NODE_HEALTH_CONVERTING:
            # Without this field, the counts of 0 mean "unknown".
            status.ClearField("kept")
        return status

    def _alarms(self, known: ClusterView, dead_letters: int) -> list[cluster_pb2.Alarm]:
        return [
            *_dead_letter_alarm(dead_letters, known.dead_letter_quota),
            *_disk_alarm(known.node_id, known.full_disk),
            *(cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_CLOCK, message=text) for text in known.clock.alarms),
            *_refusal_alarm(self._core.refusal_of_work()),
            *(cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_NODE_BEHIND, message=text) for text in known.level.alarms),
        ]

    async def StartVerification(
        self, _request: cluster_pb2.StartVerificationRequest, context: RpcContext
    ) -> cluster_pb2.StartVerificationResponse:
        known = (await self._core.status()).verification
        if known is not None and known.state == cluster_pb2.VERIFICATION_STATE_RUNNING:
            return cluster_pb2.StartVerificationResponse(index=known.index)
        started = await self._gate.submit(command_pb2.Command(verify=command_pb2.Verify()), context)
        assert isinstance(started, VerificationStarted)
        return cluster_pb2.StartVerificationResponse(index=started.index)

    async def GetVerification(
        self, _request: cluster_pb2.GetVerificationRequest, _context: RpcContext
    ) -> cluster_pb2.GetVerificationResponse:
        known = await self._core.status()
        return known.verification or cluster_pb2.GetVerificationResponse(node=known.node_id)

    async def Backup(self, request: cluster_pb2.BackupRequest, context: RpcContext) -> None:  # type: ignore[override]
        if request.without_quorum:
            known = await self._core.status()
            if not known.has_cluster_state:
                raise NodeNotReady(
                    f"Node {known.node_id} is new or has lost its state, and has not fetched the cluster's data yet."
                    " Start a node that has kept its data directory, and take the backup from that node."
                )
            # After a restart or a repair, the node may still be replaying its log.
            await self._gate.wait_for_index(job_pb2.ReadOptions(min_index=known.commit_index), context)
            if (await self._core.status()).health == cluster_pb2.NODE_HEALTH_NOT_A_MEMBER:
                raise NotAMember(
                    f"Node {known.node_id} is no longer a member, and lacks all changes since its removal."
                    " Take the backup from a member."
                )
            if await asyncio.to_thread((self._core.store.path.parent / removal_note.NAME).exists):
                raise NotAMember(
                    f"Node {known.node_id} was no member when it last reached the cluster, and lacks all changes since"
                    " its removal. Take the backup from a member. If no other data is left, delete"
                    f" {removal_note.NAME} in this node's data directory, and repeat."
                )
        else:
            # The backup must include every write that any node confirmed before this call.
            await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        # Send the headers now. Otherwise gRPC sends them with the first message. If a client that does not read blocked
        # that message, gRPC could not end the call with an error status.
        await context.send_initial_metadata(())
        async with aclosing(self._backups.stream(context.peer())) as pieces:
            async for piece in pieces:
                try:
                    async with asyncio.timeout(BACKUP_UNREAD_S):
                        await context.write(piece)
                except TimeoutError:
                    raise BackupNotRead() from None

    async def AddNode(self, request: cluster_pb2.AddNodeRequest, context: RpcContext) -> cluster_pb2.AddNodeResponse:
        check_node_id(request.id)
        check_node_address(request.address)
        await _change_member(self._gate, request, context)
        return cluster_pb2.AddNodeResponse(nodes=_nodes(await self._core.status()))

    async def RemoveNode(
        self, request: cluster_pb2.RemoveNodeRequest, context: RpcContext
    ) -> cluster_pb2.RemoveNodeResponse:
        check_node_id(request.id)
        is_removed = await _change_member(self._gate, request, context)
        # If this node is the one that was removed, it may never learn that the removal committed. Omit it explicitly.
        left = [node for node in _nodes(await self._core.status()) if node.id != request.id or not is_removed]
        return cluster_pb2.RemoveNodeResponse(nodes=left)

    async def TransferLeadership(
        self, request: cluster_pb2.TransferLeadershipRequest, context: RpcContext
    ) -> cluster_pb2.TransferLeadershipResponse:
        if request.to:
            check_node_id(request.to, "to")
        return cluster_pb2.TransferLeadershipResponse(leader=await _transfer_leadership(self._gate, request, context))


async def _change_member(
    gate: CoreGate, request: cluster_pb2.AddNodeRequest | cluster_pb2.RemoveNodeRequest, context: RpcContext
) -> bool:
    """Adds or removes a node. Returns False for a retry of an earlier request, which changes nothing."""
    core = gate.core
    address = request.address if isinstance(request, cluster_pb2.AddNodeRequest) else ""
    announce = command_pb2.AnnounceMember(node=request.id, address=address, once=once(request, "node", request.id))
    announce.record.CopyFrom(_audit_record("node.add" if address else "node.remove", request.id, context, address))
    for peer in (await core.status()).peers:
        announce.known.members.add(node=peer.node_id, address=peer.address)
    if isinstance(await gate.submit(command_pb2.Command(announce_member=announce), context), Repeated):
        return False
    ask = partial(core.add_node, request.id, address) if address else partial(core.remove_node, request.id)
    await gate.change(ask, context)
    return True


async def _transfer_leadership(
    gate: CoreGate, request: cluster_pb2.TransferLeadershipRequest, context: RpcContext
) -> int:
    """Transfers leadership, and returns the id of the leader afterwards, or 0 if none is known.

    The transfer itself is not a command in the Raft log. Once it is done, a separate command stores the audit record
    and the request id.
    """
    core = gate.core
    if not request.HasField("request_id"):
        request.request_id = str(uuid.uuid4())
    named = once(request, "leader")
    assert named is not None
    await gate.wait_for_index(job_pb2.ReadOptions(linearizable=True), context)
    with core.store.read() as view:
        is_repeated = was_applied(view, named)
    if not is_repeated:
        await gate.change(partial(core.transfer_leadership, request.to or None), context)
    leader = (await core.status()).leader_id or 0
    if not is_repeated:
        note = command_pb2.NoteTransfer(record=_audit_record("node.lead", request.to or leader, context))
        await gate.submit(command_pb2.Command(note_transfer=note, once=named), context)
    return leader


def _is_lasting_admin_token(grant: access_pb2.Grant) -> bool:
    """Whether the grant can sign in at every node, at any time, as an admin of all namespaces."""
    is_token = grant.kind == access_pb2.GRANT_KIND_TOKEN
    return is_token and grants.is_cluster_admin(grant) and not grant.HasField("expire_time")


def _audit_record(action: str, node: int, context: RpcContext, address: str = "") -> audit_pb2.AuditRecord:
    changes = arguments(address=address)
    return audit_pb2.AuditRecord(action=action, name=str(node), caller=caller_of(context), changes=changes)


def _dead_letter_alarm(dead_letters: int, quota: int) -> list[cluster_pb2.Alarm]:
    if not 0 < quota < dead_letters:
        return []
    message = f"{dead_letters:,} dead letters, more than {quota:,}: replay or discard them, or delete their jobs"
    return [cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DEAD_LETTERS, message=message)]


def _disk_alarm(node_id: int, disk: DiskView | None) -> list[cluster_pb2.Alarm]:
    if disk is None:
        return []
    message = (
        f"the disk of node {node_id} has {disk.available_bytes >> 20:,} MiB available; new work is refused when"
        f" most nodes have less than {disk.reserve_bytes >> 20:,} MiB: free up space on all nodes"
    )
    return [cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DISK, message=message)]


def _refusal_alarm(refusal: RaftschedError | None) -> list[cluster_pb2.Alarm]:
    if refusal is None:
        return []
    return [cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_NO_NEW_WORK, message=refusal.message)]


def _nodes(known: ClusterView) -> list[cluster_pb2.Node]:
    return [
        cluster_pb2.Node(
            id=peer.node_id,
            address=peer.address,
            connected=peer.connected,
            http_url=peer.http_url,
            match_index=peer.match_index,
            role=cluster_pb2.NODE_ROLE_VOTER if peer.is_voter else cluster_pb2.NODE_ROLE_LEARNER,
            version=release.name if (release := known.level.releases.get(peer.node_id)) else "",
        )
        for peer in known.peers
    ]


def _queues(used: list[str], ready: dict[str, int], workers: list[WorkerRecord]) -> list[cluster_pb2.Queue]:
    """Returns up to MAX_QUEUES queues for the status, sorted by name.

    If there are more, the largest backlogs are chosen first, then the queues that workers serve, then any that a job
    has ever used.
    """
    served = Counter(queue for worker in workers for queue in set(worker.row.queues))
    backlogs = nlargest(MAX_QUEUES, filter(ready.get, ready), key=ready.__getitem__)
    shown = islice(dict.fromkeys(chain(backlogs, served, used)), MAX_QUEUES)
    return [cluster_pb2.Queue(name=name, ready=ready.get(name, 0), workers=served[name]) for name in sorted(shown)]


def worker_messages(workers: Sequence[WorkerRecord], machine: Machine) -> Iterator[cluster_pb2.Worker]:
    """Yields a message for each worker. Handler names are included until MAX_HANDLER_BYTES is used up.

    A worker gets no list of names if it accepts any handler, or any except certain ones.
    """
    budget = MAX_HANDLER_BYTES
    for worker in workers:
        message, handlers = _worker(worker), machine.handlers_of(worker.session)
        message.namespace = handlers.namespace
        if budget > 0 and not handlers.all_but:
            message.handlers.extend(sorted(handlers.names))
            budget -= message.ByteSize()
        yield message


def _worker(worker: WorkerRecord) -> cluster_pb2.Worker:
    return cluster_pb2.Worker(
        session=worker.session,
        name=worker.row.worker,
        queues=worker.row.queues,
        leased=worker.leased,
        draining=worker.row.draining,
        ejected_handlers=worker.ejected_handlers,
        expire_time=timestamp(worker.row.deadline_ms),
        absent_since=timestamp(worker.row.renewed_ms) if worker.row.grace_ms else None,
    )
