"""Finds the job that a request names by `job_id` or `job_name`."""

from raftsched.api.validate import check_id, check_job_name, check_namespace
from raftsched.model.errors import JobNotFound
from raftsched.state.queries.jobs import DEFAULT_NAME, JobRecord, find_job_by_name, get_job
from raftsched.store.environment import View
from raftsched.v1 import explain_pb2, forecast_pb2


def requested_job(view: View, request: explain_pb2.ExplainRequest | forecast_pb2.CompareSchedulesRequest) -> JobRecord:
    """Raises InvalidField or JobNotFound."""
    if request.HasField("job_name"):
        namespace, name = request.job_name.namespace or DEFAULT_NAME, request.job_name.name
        check_namespace(namespace, "job_name.namespace")
        check_job_name(name, "job_name.name")
        job, asked = find_job_by_name(view, namespace, name), {"namespace": namespace, "name": name}
    else:
        check_id(request.job_id, "job_id")
        job, asked = get_job(view, request.job_id), {"job_id": str(request.job_id)}
    if job is None:
        raise JobNotFound(**asked)
    return job
