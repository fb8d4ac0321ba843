"""The client's call that lists the audit trail."""

from collections.abc import AsyncIterator
from datetime import datetime

from raftsched.client.audit import AuditRecord, record_value
from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, set_time
from raftsched.v1 import audit_pb2


class AuditCalls(ClientPart):
    """A part of Client."""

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
    ) -> AsyncIterator[AuditRecord]:
        """The records of changes, newest first, page by page as they are consumed.

        Args:
            job: A job's id or name. The job may have been deleted.
            namespace: The default is the client's namespace for a job's name, and otherwise all namespaces.
            caller: A caller's name. "ann" also finds "ann@host" and "CN=ann,O=Shop".
            action: An action such as "job.pause", or a kind such as "job".
            since: The earliest time.
            until: The first time that is left out.
        """
        wanted = build(audit_pb2.AuditFilter, namespace=namespace, caller=caller, action=action)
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
