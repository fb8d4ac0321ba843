"""The audit trail: its values, and the client's call that lists them."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, enum_value, set_time, time_value
from raftsched.v1 import audit_pb2


class CallerProof(StrEnum):
    """The evidence for a caller's name."""

    UNSPECIFIED = "UNSPECIFIED"  # anonymous
    STATED = "STATED"  # the client's own statement, which nobody has checked
    CERTIFICATE = "CERTIFICATE"
    TOKEN = "TOKEN"


@dataclass(frozen=True, slots=True, kw_only=True)
class Caller:
    """The origin of a call. `stated_name` is the client's own statement beside a certificate or a token."""

    name: str
    proof: CallerProof
    stated_name: str
    address: str

    def __str__(self) -> str:
        if self.proof is CallerProof.UNSPECIFIED:
            return f"anonymous at {self.address}" if self.address else "anonymous"
        stated = f", states {self.stated_name}" if self.stated_name else ""
        return f"{self.name} ({self.proof.lower()}{stated})"


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditChange:
    """A setting that changed, in words. `before` is None for an argument of the call."""

    field: str
    before: str | None
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditRecord:
    """One call that changed something."""

    id: int
    time: datetime
    caller: Caller
    # The kind of thing and the deed, such as "job.pause".
    action: str
    namespace: str
    name: str
    # The job that the call was about, or the first of `job_count`.
    job_id: int | None
    job_count: int
    changes: tuple[AuditChange, ...]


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
        return self._pages(
            lambda stubs: stubs.audit.ListAuditRecords, request, linearizable, lambda page: page.records, _record_value
        )


def caller_value(caller: audit_pb2.Caller) -> Caller:
    proof = enum_value(CallerProof, audit_pb2.CallerProof.Name, caller.proof, "CALLER_PROOF_")
    return Caller(name=caller.name, proof=proof, stated_name=caller.stated_name, address=caller.address)


def _record_value(record: audit_pb2.AuditRecord) -> AuditRecord:
    return AuditRecord(
        id=record.id,
        time=time_value(record.time),
        caller=caller_value(record.caller),
        action=record.action,
        namespace=record.namespace,
        name=record.name,
        job_id=record.job_id or None,
        job_count=record.job_count,
        changes=tuple(
            AuditChange(field=one.field, before=one.before if one.HasField("before") else None, after=one.after)
            for one in record.changes
        ),
    )
