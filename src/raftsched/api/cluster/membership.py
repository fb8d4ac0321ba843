"""Adds and removes nodes and transfers leadership, for ClusterService.

Each change is made once per `request_id`, and gets an audit record. Request ids and audit records need cluster level 2.
At level 1 the change is made without them rather than refused, because operators must be able to repair a cluster that
still has nodes of the first release.
"""

import uuid
from functools import partial

from raftsched.api.audit.changes import arguments
from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.core_gate import CoreGate
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.results import Repeated
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.v1 import audit_pb2, cluster_pb2, job_pb2


async def change_member(
    gate: CoreGate, request: cluster_pb2.AddNodeRequest | cluster_pb2.RemoveNodeRequest, context: RpcContext
) -> bool:
    """Adds or removes a node. Returns False for a retry of an earlier request, which changes nothing."""
    core = gate.core
    address = request.address if isinstance(request, cluster_pb2.AddNodeRequest) else ""
    announce = command_pb2.AnnounceMember(node=request.id, address=address, once=once(request, "node", request.id))
    if core.machine.level >= levels.LEVEL_2:
        announce.record.CopyFrom(_record("node.add" if address else "node.remove", request.id, context, address))
        for peer in (await core.status()).peers:
            announce.known.members.add(node=peer.node_id, address=peer.address)
        if isinstance(await gate.submit(command_pb2.Command(announce_member=announce), context), Repeated):
            return False
    ask = partial(core.add_node, request.id, address) if address else partial(core.remove_node, request.id)
    await gate.change(ask, context)
    return True


async def transfer(gate: CoreGate, request: cluster_pb2.TransferLeadershipRequest, context: RpcContext) -> int:
    """Transfers leadership, and returns the id of the leader afterwards, or 0 if none is known.

    The transfer itself is not a command in the Raft log. Once it is done, a separate command stores the audit record
    and the request id.
    """
    core = gate.core
    if not request.HasField("request_id"):
        request.request_id = str(uuid.uuid4())
    named = once(request, "leader")
    assert named is not None
    is_recorded = core.machine.level >= levels.LEVEL_2
    is_repeated = False
    if is_recorded:
        await gate.wait_for_index(job_pb2.ReadOptions(linearizable=True), context)
        with core.store.read() as view:
            is_repeated = was_applied(view, named)
    if not is_repeated:
        await gate.change(partial(core.transfer_leadership, request.to or None), context)
    leader = (await core.status()).leader_id or 0
    if is_recorded and not is_repeated:
        note = command_pb2.NoteTransfer(record=_record("node.lead", request.to or leader, context))
        await gate.submit(command_pb2.Command(note_transfer=note, once=named), context)
    return leader


def _record(action: str, node: int, context: RpcContext, address: str = "") -> audit_pb2.AuditRecord:
    changes = arguments(address=address)
    return audit_pb2.AuditRecord(action=action, name=str(node), caller=caller_of(context), changes=changes)
