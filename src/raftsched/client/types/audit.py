"""The records of the audit trail."""

from datetime import datetime

from raftsched.client.enums.audit import CallerProof as CallerProof
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import audit_pb2


@frozen(kw_only=True)
class Caller:
    """The origin of a call: the caller's name, how it was authenticated, and its network address.

    If `name` comes from a certificate or a token, `stated_name` is the unverified name that the client also sent.
    """

    name: str
    proof: CallerProof
    stated_name: str
    address: str

    def __str__(self) -> str:
        method = self.proof
        if method is CallerProof.UNSPECIFIED:
            return f"anonymous at {self.address}" if self.address else "anonymous"
        stated = f", states {self.stated_name}" if self.stated_name else ""
        return f"{self.name} ({method.lower()}{stated})"


@frozen(kw_only=True)
class AuditChange:
    """One changed setting, as display text. `before` is None if the entry records an argument of the call instead."""

    field: str
    before: str | None
    after: str


@frozen(kw_only=True)
class AuditRecord:
    """The record of one call that changed something."""

    id: int
    time: datetime
    caller: Caller
    # The resource type and the action, such as "job.pause".
    action: str
    namespace: str
    name: str
    # The affected job, or the first one if the call affected `job_count` jobs.
    job_id: int | None
    job_count: int
    changes: tuple[AuditChange, ...]


def record_value(record: audit_pb2.AuditRecord) -> AuditRecord:
    return from_message(AuditRecord, record)
