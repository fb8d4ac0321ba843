"""Keys and rows of the audit trail. They exist from level 2 on.

`audit` and `audit_creates`: record id u64 -> Head, then a serialized raftsched.v1.AuditRecord. The second table holds
the creates of one-offs, so that a flood of them pushes no other record out.

`audit_links`: subject, record id -> empty. A subject is a job, a namespace or a proposal. For removal, the subjects of
each record stand there again in sections: b"r", record id, the section's first subject -> subjects, joined.
"""

import struct
from typing import NamedTuple

from raftsched.store import keys
from raftsched.v1 import audit_pb2

# Followed by a digest of node and address -> a serialized AnnounceMember.
META_ANNOUNCED = b"announced_member"
SUBJECT_BYTES = 1 + keys.ID_BYTES
NAMESPACE_SUBJECTS = b"n"

_HEAD = struct.Struct(">IQQI")


class Head(NamedTuple):
    """Both (epoch, time_ms) and `jobs` ascend with the record's id, so neither needs an index."""

    # The number of rewinds of the replicated clock so far.
    epoch: int
    time_ms: int
    # The newest job id after the change, and the number of jobs that the change created.
    jobs: int
    created: int


def pack(head: Head, record: audit_pb2.AuditRecord) -> bytes:
    return _HEAD.pack(*head) + record.SerializeToString()


def head_of(row: bytes) -> Head:
    return Head(*_HEAD.unpack_from(row))


def unpack(key: bytes, row: bytes) -> audit_pb2.AuditRecord:
    record = audit_pb2.AuditRecord.FromString(row[_HEAD.size :])
    record.id = keys.unpack_id(key)
    record.time.FromMilliseconds(head_of(row).time_ms)
    return record


def job_subject(job: int) -> bytes:
    return b"j" + keys.pack_id(job)


def namespace_subject(namespace: str) -> bytes:
    """For a record about several namespaces, from level 3 on. Other records name their namespace."""
    return NAMESPACE_SUBJECTS + keys.digest_key([namespace.encode()])[: keys.ID_BYTES]


def name_subject(namespace: str, name: str) -> bytes:
    """From level 3 on, for the records in which a job takes or gives up the name."""
    return b"h" + keys.job_name(namespace, name)[: keys.ID_BYTES]


def proposal_subject(request: int) -> bytes:
    """Each node numbers its proposals from a random start, so the number alone names one."""
    return b"p" + keys.pack_id(request)


def sections_of(record_key: bytes) -> bytes:
    """The prefix of a record's sections of subjects."""
    return b"r" + record_key


def announced(node: int, address: str) -> bytes:
    return META_ANNOUNCED + keys.digest_key((keys.pack_id(node), address.encode()))
