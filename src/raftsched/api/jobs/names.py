"""Resolves the job names in a request to job ids.

A name refers to its current job: the last job that took the name, whatever that job's state. Another job can take the
name between a request and its retry. A write with a request id therefore carries a `Naming` message, which makes the
state machine store the resolved ids. A retry reuses those ids, and so acts on the same jobs.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from raftsched.api.access.guard import require_queues
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.dependencies import check_count
from raftsched.inputs.validate import check_id, check_job_name, check_namespace
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.state.queries.jobs import DEFAULT_NAME, JobRecord, get_job
from raftsched.state.rules.requests.pinned_names import pinned_ids
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.store.jobs import names as job_names
from raftsched.v1 import explain_pb2, forecast_pb2, job_pb2

# A namespace and a name in it.
Name = tuple[str, str]


def id_of(view: View, namespace: str, name: str, field: str = "") -> int:
    """Returns the id of the name's current job. Raises JobNotFound, with `field` as its field path."""
    namespace = namespace or DEFAULT_NAME
    packed_job = job_names.current_job(view, namespace, name)
    if packed_job is None:
        message = f"There is no job named {name!r} in the namespace {namespace}."
        raise JobNotFound(message, field=field, namespace=namespace, name=name)
    return keys.unpack_id(packed_job)


def checked_name(given: job_pb2.JobName, field: str) -> Name:
    """Validates a JobName, and returns (namespace, name) with the default namespace filled in. Raises InvalidField."""
    check_job_name(given.name, f"{field}.name")
    check_namespace(given.namespace or DEFAULT_NAME, f"{field}.namespace")
    return given.namespace or DEFAULT_NAME, given.name


def requested_job(view: View, request: explain_pb2.ExplainRequest | forecast_pb2.CompareSchedulesRequest) -> JobRecord:
    """Returns the job that the request gives by `job_id` or `job_name`. Raises InvalidField and JobNotFound."""
    is_named = request.HasField("job_name")
    job_id = id_of(view, *checked_name(request.job_name, "job_name")) if is_named else request.job_id
    check_id(job_id, "job_id")
    if (job := get_job(view, job_id)) is None:
        raise JobNotFound(job_id=str(job_id))
    return job


async def resolve_job(gate: CoreGate, request: Any, id_path: str, context: RpcContext) -> command_pb2.Naming | None:
    """Replaces the job name in the request, if it has one, by the job's id in the field `id_path`.

    Returns the Naming to put into the request's command, or None if the request has no name or no request id. Raises
    InvalidField and JobNotFound.
    """
    parent, _, id_field = id_path.rpartition(".")
    id_message = getattr(request, parent) if parent else request
    field = "name" if id_path == "id" else "job_name"
    if not request.HasField(field):
        check_id(getattr(id_message, id_field), id_path)
        return None
    if getattr(id_message, id_field):
        raise InvalidField("give either the job's id or its name", field=field)
    name = checked_name(getattr(request, field), field)
    ids, naming = await _look_up(gate, request, {name: ""}, context)
    # Authorize again: another job, in another queue, may have taken the name since the call was authorized.
    await require_queues(context, lambda _view: ids.values())
    request.ClearField(field)
    setattr(id_message, id_field, ids[name])
    return naming


async def resolve_upstreams(
    gate: CoreGate, request: Any, jobs: Sequence[job_pb2.Job], context: RpcContext
) -> command_pb2.Naming | None:
    """Like `resolve_job`, but resolves the upstream names in the dependencies of `jobs`, in place."""
    if not any(job.HasField("dependencies") and job.dependencies.job_names for job in jobs):
        return None

    def collect() -> dict[Name, str]:
        return {
            name: field for at, job in enumerate(jobs) for name, field in upstream_names(job, f"jobs[{at}].").items()
        }

    ids, naming = await _look_up(gate, request, await asyncio.to_thread(collect), context)
    await asyncio.to_thread(_replace_upstreams, jobs, ids)
    return naming


async def _look_up(
    gate: CoreGate, request: Any, fields: Mapping[Name, str], context: RpcContext
) -> tuple[dict[Name, int], command_pb2.Naming | None]:
    """Returns the id of each name in `fields`, and the Naming.

    `fields` maps each name to its field path, for errors.
    """
    request_id = getattr(request, "request_id", "")
    await gate.wait_readable(getattr(request, "read", job_pb2.ReadOptions(linearizable=True)), context)

    def read_view() -> tuple[dict[Name, int], command_pb2.Naming | None]:
        words = (request.DESCRIPTOR.name, request_id, *(part for name in fields for part in name))
        digest = keys.digest_key([word.encode() for word in words])
        with gate.core.store.read() as view:
            known = pinned_ids(view, digest)
            ids = (
                id_columns.unpack_ids(known) if known else [id_of(view, *name, field) for name, field in fields.items()]
            )
        naming = command_pb2.Naming(request=digest, jobs=id_columns.pack_ids(ids)) if request_id else None
        return dict(zip(fields, ids, strict=True)), naming

    return read_view() if len(fields) == 1 else await asyncio.to_thread(read_view)


def upstream_names(job: job_pb2.Job, prefix: str = "") -> dict[Name, str]:
    """Validates the upstream names in a job's dependencies, and maps each to its field path. Raises InvalidField."""
    namespace = job.namespace or DEFAULT_NAME
    check_namespace(namespace, f"{prefix}namespace")
    check_count(len(job.dependencies.job_names), f"{prefix}dependencies.job_names")
    fields: dict[Name, str] = {}
    for position, name in enumerate(job.dependencies.job_names):
        field = f"{prefix}dependencies.job_names[{position}]"
        check_job_name(name, field)
        if (namespace, name) in fields:
            raise InvalidField(f"{name!r} is named twice", field=field)
        fields[namespace, name] = field
    return fields


def _replace_upstreams(jobs: Sequence[job_pb2.Job], ids: Mapping[Name, int]) -> None:
    for job in jobs:
        if names := job.dependencies.job_names:
            job.dependencies.job_ids.extend([ids[job.namespace or DEFAULT_NAME, name] for name in names])
            job.dependencies.ClearField("job_names")
