"""Serves ReportSchedules: records the schedules that a worker could not register, for api/health/schedules.py.

The caller may have only the role worker, so the response says nothing about jobs.
"""

from functools import partial
from itertools import islice

from raftsched.api.apply.task_schedules import schedule_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.task_versions_pb2 import ReportSchedules, ScheduleReport
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.failure_groups import LINE_MAX_LENGTH
from raftsched.state.queries.task_schedules import is_registered
from raftsched.store.environment import View
from raftsched.store.jobs import task_versions
from raftsched.v1 import job_pb2
from raftsched.v1.apply_pb2 import ReportSchedulesRequest, ReportSchedulesResponse

SCHEDULES_MAX = 10


async def report_schedules(
    gate: CoreGate, request: ReportSchedulesRequest, context: RpcContext
) -> ReportSchedulesResponse:
    """Serves a request whose `schedule_namespace` is not empty. A report that changes nothing is not proposed."""
    if len(request.jobs) > limits.SESSION_HANDLERS_MAX:
        raise InvalidField(f"has more than {limits.SESSION_HANDLERS_MAX:,} schedules", field="jobs")
    if request.namespace:
        validate.check_namespace(request.namespace)
    command = await gate.read(partial(_change, request), job_pb2.ReadOptions(linearizable=True), context)
    if command is not None:
        await gate.submit(command_pb2.Command(report_schedules=command), context)
    return ReportSchedulesResponse(index=gate.response_index)


def _change(request: ReportSchedulesRequest, view: View) -> ReportSchedules | None:
    if not task_versions.may_report(view, request.session, request.namespace):
        return None
    stored = task_versions.get_report(view, request.session)
    if request.is_repeat and not stored.schedules:
        return None
    # The names are cut and not validated, since an invalid one may be the reason for the report.
    namespace = _line(request.schedule_namespace)
    for job in request.jobs:
        job.namespace = namespace
    schedules = map(schedule_of, sorted(request.jobs, key=lambda job: job.name))
    missing = [*islice((one for one in schedules if not is_registered(view, namespace, one)), SCHEDULES_MAX + 1)]
    report = ScheduleReport()
    if missing:
        report = ScheduleReport(
            namespace=namespace,
            schedules=missing[:SCHEDULES_MAX],
            has_more=len(missing) > SCHEDULES_MAX,
            reason=_line(request.reason),
            error=_line(request.error),
        )
    for one in report.schedules:
        one.name = _line(one.name)
    if report == stored:
        return None
    return ReportSchedules(session=request.session, session_namespace=request.namespace, report=report)


def _line(text: str) -> str:
    return "".join(one if one.isprintable() else " " for one in text[:LINE_MAX_LENGTH])
