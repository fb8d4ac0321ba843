"""The Client method that lists the audit trail."""

from collections.abc import AsyncIterator
from datetime import datetime

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, set_time
from raftsched.client.types.audit import AuditRecord, record_value
from raftsched.v1 import audit_pb2


class AuditCalls(ClientPart):
    """The audit trail method of Client."""

    def audit(
        self,
        job: int | str | None = None,
        *,
        namespace: str = "",
        caller: str = "",
        action: str = "",
        since: datetime | None = None,
        until: datetime | None = None,
        page_size: int = 0,
        linearizable: bool = False,
        exclude_creates: bool = False,
    ) -> AsyncIterator[AuditRecord]:
        """Lists the audit records, newest first. Pages are fetched as they are consumed.

        A deleted job is found by name only if some record is about that job alone. A search by job omits the sends that
        were merged into it by a job key; their records name the job under `merged_into`.

        Args:
            job: A job's id or name. The job may have been deleted.
            namespace: Default: the client's namespace if `job` is a name, and otherwise all namespaces.
            caller: A caller's name. "ann" also matches "ann@host" and "CN=ann,O=Shop".
            action: An action such as "job.pause", or some of its words, such as "job" or "pause".
            since: The start of the time range, inclusive.
            until: The end of the time range, exclusive.
            exclude_creates: Omits the action "job.create", and all changes of named schedules.
        """
        wanted = build(
            audit_pb2.AuditFilter, namespace=namespace, caller=caller, action=action, exclude_creates=exclude_creates
        )
        if isinstance(job, str):
            assign(wanted, "job_name", job)
            assign(wanted, "namespace", namespace or self.namespace)
        elif job is not None:
            assign(wanted, "job_id", job)
        if since is not None:
            set_time(wanted.start, since, "since")
        if until is not None:
            set_time(wanted.end, until, "until")
        request = build(audit_pb2.ListAuditRecordsRequest, filter=wanted, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.audit.ListAuditRecords, request, linearizable)
        return self._items(pages, lambda page: map(record_value, page.records))
