"""The records of the audit trail."""

from datetime import datetime
from enum import StrEnum

from raftsched.client.messages.fields import enum_value, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import audit_pb2


class CallerProof(StrEnum):
    """The evidence for a caller's name."""

    UNSPECIFIED = "UNSPECIFIED"  # anonymous
    STATED = "STATED"  # the client's own statement, which nobody has checked
    CERTIFICATE = "CERTIFICATE"
    TOKEN = "TOKEN"
    PROXY = "PROXY"  # a person, whom a trusted proxy has named


@frozen(kw_only=True)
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


@frozen(kw_only=True)
class AuditChange:
    """A setting that changed, in words. `before` is None for an argument of the call."""

    field: str
    before: str | None
    after: str


@frozen(kw_only=True)
class AuditRecord:
    """One call that changed something."""

    id: int
    time: datetime
    caller: Caller
    # The kind of thing and the action, such as "job.pause".
    action: str
    namespace: str
    name: str
    # The job that the call was about, or the first of `job_count`.
    job_id: int | None
    job_count: int
    changes: tuple[AuditChange, ...]


def caller_value(caller: audit_pb2.Caller) -> Caller:
    proof = enum_value(CallerProof, audit_pb2.CallerProof.Name, caller.proof, "CALLER_PROOF_")
    return Caller(name=caller.name, proof=proof, stated_name=caller.stated_name, address=caller.address)


def record_value(record: audit_pb2.AuditRecord) -> AuditRecord:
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
