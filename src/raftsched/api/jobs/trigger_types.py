"""Chooses the content type for the payload of a TriggerJob request.

The caller may state a `content_type`, which always wins. An SDK may instead send the `derived_content_type` of the
value that it encoded, which is used only if the job's own type does not suit the payload.
"""

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.level_wait import require_level
from raftsched.api.calls.validate import check_content_type
from raftsched.api.core_gate import CoreGate
from raftsched.model import content_types, levels
from raftsched.model.errors import InvalidField
from raftsched.state.queries.jobs import get_job
from raftsched.store.environment import View
from raftsched.v1 import job_pb2


async def content_type_of(gate: CoreGate, request: job_pb2.TriggerJobRequest, context: RpcContext) -> str:
    """Returns the content type for the triggered execution, or "" to use the job's content type.

    The request's job name must already be resolved to an id. Raises InvalidField and NodeTooOld.
    """
    if request.content_type:
        if not request.HasField("payload"):
            raise InvalidField("describes the trigger's payload; give a payload too", field="content_type")
        check_content_type(request.content_type)
        await require_level(levels.LEVEL_3, gate, context, "content_type")
        return request.content_type
    if not (request.derived_content_type and request.HasField("payload")):
        return ""
    check_content_type(request.derived_content_type, "derived_content_type")

    def read_view(view: View) -> str:
        job = get_job(view, request.id)
        if job is None or gate.core.machine.level < levels.LEVEL_3:
            return ""
        return content_types.suiting(job.profile.content_type, request.derived_content_type, request.payload)

    return await gate.read(read_view, job_pb2.ReadOptions(linearizable=True), context)
