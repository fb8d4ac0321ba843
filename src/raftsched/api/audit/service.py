"""AuditService: lists the audit records, which say who changed what and when.

A filter by job name matches the records of the name's current job and of the earlier jobs with that name.
"""

import re
from dataclasses import replace

from raftsched.api.audit.actions import ACTION_NAMES
from raftsched.api.audit.changes import without_payloads
from raftsched.api.calls.callers import NAME_MAX_BYTES
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import Listing, Paging
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_job_name, check_namespace, check_text, timestamp_ms
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.state.queries.audit import RecordFilter, jobs_with_name, list_records
from raftsched.state.queries.jobs import DEFAULT_NAME, find_job_by_name, jobs_of_name
from raftsched.store import keys
from raftsched.v1 import audit_pb2, audit_pb2_grpc


class AuditService(audit_pb2_grpc.AuditServiceServicer):
    """The gRPC servicer for the audit trail."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate

    async def ListAuditRecords(
        self, request: audit_pb2.ListAuditRecordsRequest, context: RpcContext
    ) -> audit_pb2.ListAuditRecordsResponse:
        wanted = _wanted(request.filter)
        paging = Paging(request, Listing.AUDIT, canonical_bytes(request.filter))
        below, job = paging.pair or (keys.MAX_ID, 0)
        await self._gate.wait_readable(request.read, context)
        with self._gate.core.store.read() as view:
            if wanted.job > view.state().jobs:
                raise JobNotFound(field="filter.job_id", job_id=str(wanted.job))
            if wanted.name and not paging.pair and (named := find_job_by_name(view, wanted.namespace, wanted.name)):
                job = named.id
            job_ids = jobs_with_name(view, wanted.namespace, wanted.name) if wanted.name else set()
            job = job or max(job_ids, default=0)
            # `jobs_with_name` finds jobs through the audit records that have the name. A workflow's records do not have
            # the job names of its steps, so also add the name's current job and the jobs that it replaced.
            job_ids |= jobs_of_name(view, wanted.namespace, wanted.name) if wanted.name else set()
            if wanted.name and not job:
                # No job has this name any more. The newest record with the name gives the job's id, which finds all of
                # its records.
                page = list_records(
                    view, RecordFilter(namespace=wanted.namespace, name=wanted.name), below=below, limit=1
                )
                job, below = page.records[0].job_id if page.records else 0, keys.MAX_ID
                if not job and page.last is None:
                    message = f"There is no job named {wanted.name!r} in the namespace {wanted.namespace}."
                    advice = "If it was deleted, ask by its id."
                    raise JobNotFound(f"{message} {advice}", namespace=wanted.namespace, name=wanted.name)
            if job or not wanted.name:
                wanted = replace(wanted, job=job, other_jobs=job_ids, namespace="", name="") if job else wanted
                page = list_records(view, wanted, below=below, limit=paging.limit)
            return audit_pb2.ListAuditRecordsResponse(
                records=map(without_payloads, page.records),
                next_page_token=paging.token((page.last.id, job) if page.last else None),
                searched_to=page.last.time if page.last else None,
                index=view.state().applied_index,
            )


def _wanted(given: audit_pb2.AuditFilter) -> RecordFilter:
    if given.job_name:
        check_job_name(given.job_name, "filter.job_name")
        if given.job_id:
            raise InvalidField("contradicts job_id; set only one of them", field="filter.job_name")
    if given.namespace:
        check_namespace(given.namespace, "filter.namespace")
    check_text(given.caller, NAME_MAX_BYTES, "filter.caller")
    check_text(given.action, NAME_MAX_BYTES, "filter.action")
    actions = _actions(given.action)
    start_ms = timestamp_ms(given.start, "filter.start") if given.HasField("start") else 0
    end_ms = timestamp_ms(given.end, "filter.end") if given.HasField("end") else keys.MAX_MS
    if end_ms < start_ms:
        raise InvalidField("lies before the start", field="filter.end")
    namespace = given.namespace or (DEFAULT_NAME if given.job_name else "")
    return RecordFilter(
        given.job_id,
        namespace,
        given.job_name,
        given.caller,
        actions,
        start_ms,
        end_ms,
        exclude_creates=given.exclude_creates,
    )


def _actions(text: str) -> set[str]:
    """Returns the action that has exactly the words of `text`, or else all that have them. Raises InvalidField."""
    if not text:
        return set()
    wanted = _words(text)
    found = {name for name in ACTION_NAMES if wanted and wanted <= _words(name)}
    if not found:
        related = {name for name in ACTION_NAMES if _words(name.partition(".")[0]) <= wanted}
        kinds = {name.partition(".")[0] for name in ACTION_NAMES}
        raise InvalidField(f"is unknown; use one of {', '.join(sorted(related or kinds))}", field="filter.action")
    return {name for name in found if "." in name and _words(name) == wanted} or found


def _words(text: str) -> set[str]:
    return set(re.findall(r"[^\s._-]+", text.lower()))
