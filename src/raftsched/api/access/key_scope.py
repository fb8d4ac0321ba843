"""Restricts the use of job keys to the queues of the caller's grant.

A create with a key can change or cancel a job in any queue, and only the state machine knows which job that is. So the
command carries the grant's queues, and the state machine refuses it.
"""

from collections.abc import Iterable, Sequence
from functools import partial

from raftsched.api.access.guard import call_of
from raftsched.api.access.request_scope import check_jobs, check_queue
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.internal.v1 import command_pb2
from raftsched.model import grants
from raftsched.model.errors import PermissionDenied
from raftsched.state.queries.jobs import DEFAULT_NAME, get_job, waiting_job_of_key
from raftsched.store.environment import View
from raftsched.store.jobs import key_holders
from raftsched.v1 import job_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_OBSERVE, Grant

_KeyUse = job_pb2.Job | job_pb2.CancelJobsByKeyRequest


async def allowed_queues(gate: CoreGate, context: RpcContext, uses: Iterable[_KeyUse]) -> Sequence[str]:
    """Returns the queues for the command; none if all are allowed. In OBSERVE mode, records the likely refusal."""
    call = call_of(context)
    if call is None or (grant := call.identity.grant) is None or grants.ANY in grant.queues:
        return ()
    if call.mode == ACCESS_MODE_OBSERVE:
        with call.guard.recording_refusals(call):
            await gate.read(partial(_rehearse, grant, uses), job_pb2.ReadOptions(), context)
    # In a command, no queues means all queues. So a grant without queues gets a name that no queue has.
    return (grant.queues or [""]) if call.binding else ()


def jobs_to_cancel(view: View, cancel: command_pb2.CancelJobsByKey) -> list[int]:
    """Returns the jobs that the command would cancel now. Raises PermissionDenied, as the command would."""
    found = key_holders.cancellable_jobs(view, cancel.namespace, cancel.handler, cancel.key)
    if cancel.tenant:
        found = [job for job in found if (record := get_job(view, job)) and record.profile.tenant == cancel.tenant]
    for job in found if cancel.queues else ():
        if (record := get_job(view, job)) and record.profile.queue not in cancel.queues:
            raise PermissionDenied("The key has a job in a queue that the caller may not use.", field="key")
    return found


def _rehearse(grant: Grant, uses: Iterable[_KeyUse], view: View) -> None:
    for use in uses:
        spares_begun = isinstance(use, job_pb2.Job) and use.if_running <= job_pb2.IF_RUNNING_QUEUE
        key = use.namespace or DEFAULT_NAME, use.handler, use.key
        for job in [waiting_job_of_key(view, *key)] if spares_begun else key_holders.cancellable_jobs(view, *key):
            if job and (record := get_job(view, job)):
                check_queue(grant, record.profile.queue)
        if isinstance(use, job_pb2.Job) and use.if_waiting != job_pb2.IF_WAITING_KEEP:
            check_jobs(grant, view, filter(None, [waiting_job_of_key(view, *key)]))
