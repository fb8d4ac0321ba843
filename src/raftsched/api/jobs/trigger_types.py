"""Chooses the content type of the payload that a trigger brings."""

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
    """Returns "" to leave the type to the job. The request names its job by id. Raises InvalidField and NodeTooOld."""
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
