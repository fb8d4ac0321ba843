"""Restricts the use of job keys to the queues of the caller's grant.

A create with a key can change or cancel a job in any queue, and only the state machine knows which job that is. So the
command carries the grant's queues, and the state machine refuses it.
"""

from collections.abc import Iterable, Sequence

from raftsched.api.access.guard import call_of, observe
from raftsched.api.access.request_scope import check_queue
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.model import grants
from raftsched.state.queries.jobs import DEFAULT_NAME, get_job
from raftsched.store import rows
from raftsched.store.environment import Store, View
from raftsched.store.jobs import key_rows
from raftsched.v1 import job_pb2
from raftsched.v1.access_pb2 import Grant

_KeyUse = job_pb2.Job | job_pb2.CancelJobsByKeyRequest


def allowed_queues(context: RpcContext, store: Store, uses: Iterable[_KeyUse]) -> Sequence[str]:
    """Returns the queues for the command; none if all are allowed. In OBSERVE mode, records the likely refusal."""

    def rehearse(grant: Grant) -> str:
        if grants.ANY not in grant.queues:
            with store.read() as view:
                for use in uses:
                    _check(grant, view, use)
        return ""

    observe(context, rehearse)
    grant = call.binding if (call := call_of(context)) else None
    if grant is None or grants.ANY in grant.queues:
        return ()
    # In a command, no queues means all queues. So a grant without queues gets a name that no queue has.
    return grant.queues or [""]


def _check(grant: Grant, view: View, use: _KeyUse) -> None:
    spares_begun = isinstance(use, job_pb2.Job) and use.if_running <= job_pb2.IF_RUNNING_QUEUE
    for job_id in key_rows.unfinished_jobs(view, use.namespace or DEFAULT_NAME, use.handler, use.key):
        if job := get_job(view, job_id):
            has_begun = job.last_execution_row and rows.ExecutionRow.unpack(job.last_execution_row).token
            if not (spares_begun and has_begun):
                check_queue(grant, job.profile.queue)
