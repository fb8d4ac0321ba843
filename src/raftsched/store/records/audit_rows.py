"""The keys and rows of the audit trail.

    audit, audit_creates: record id u64 -> Head, then a serialized raftsched.v1.AuditRecord
    audit_links: (subject, record id) -> empty
    audit_links: (b"r", record id, first subject of the section) -> the section's subjects, concatenated

`audit_creates` has the creates of one-offs and the changes of named schedules, so that a flood of them cannot push
other records out.

`audit_links` indexes the records by *subject*: a job, a job name, a namespace, or the proposal (the Raft command) that
made the change. Its second kind of row lists each record's subjects, so that the links can be found when the record is
removed. A long list is split into several such rows, called *sections*.
"""

import struct
from typing import NamedTuple

from raftsched.store import keys
from raftsched.v1 import audit_pb2

# A key prefix in `meta`: (META_ANNOUNCED, hash of node and address) -> a serialized AnnounceMember. It has the audit
# record of a requested membership change, which joins the trail once Raft makes the change.
META_ANNOUNCED = b"announced_member"
SUBJECT_BYTES = 1 + keys.ID_BYTES
NAMESPACE_SUBJECTS = b"n"

_HEAD = struct.Struct(">IQQI")


class Head(NamedTuple):
    """The fixed start of a record's row.

    Both (epoch, time_ms) and `jobs` ascend with the record's id, so a record can be found by its time, or by a job that
    it created, without an index.
    """

    # The number of rewinds of the replicated clock so far.
    epoch: int
    time_ms: int
    # The highest job id in the cluster after the change, and the number of jobs that the change created.
    jobs: int
    created: int


def pack(head: Head, record: audit_pb2.AuditRecord) -> bytes:
    return _HEAD.pack(*head) + record.SerializeToString()


def head_of(row: bytes) -> Head:
    return Head(*_HEAD.unpack_from(row))


def record_of(row: bytes) -> audit_pb2.AuditRecord:
    """Returns the record as it is stored, without its id and time."""
    return audit_pb2.AuditRecord.FromString(row[_HEAD.size :])


def unpack(key: bytes, row: bytes) -> audit_pb2.AuditRecord:
    record = record_of(row)
    record.id = keys.unpack_id(key)
    record.time.FromMilliseconds(head_of(row).time_ms)
    return record


def job_subject(job: int) -> bytes:
    return b"j" + keys.pack_id(job)


def namespace_subject(namespace: str) -> bytes:
    """Returns a namespace's subject. A record that concerns several namespaces is linked under each."""
    return NAMESPACE_SUBJECTS + keys.digest_key([namespace.encode()])[: keys.ID_BYTES]


def name_subject(namespace: str, name: str) -> bytes:
    """Returns a job name's subject. It links the records in which a job takes or loses the name."""
    return b"h" + keys.job_name(namespace, name)[: keys.ID_BYTES]


def proposal_subject(request: int) -> bytes:
    """Returns the subject of the command with this request number.

    Each node numbers its requests from a random start, so the number is unique without the node's id.
    """
    return b"p" + keys.pack_id(request)


def sections_of(record_key: bytes) -> bytes:
    """Returns the prefix of the rows that list a record's subjects."""
    return b"r" + record_key


def announced(node: int, address: str) -> bytes:
    return META_ANNOUNCED + keys.digest_key((keys.pack_id(node), address.encode()))
