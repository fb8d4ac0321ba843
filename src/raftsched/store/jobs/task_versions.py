"""The layout of the table `task_versions`, which records the tasks and schedules that workers have.

| Key | Value |
|---|---|
| "N", digest of a namespace | TaskVersions |
| "V", digest of a namespace, digest of a version | TaskVersion |
| "S", session u64, namespace | the digest of the version that the session has declared there |
| "R", session u64 | the ScheduleReport of an open session that is not draining |

Invariants: a version has a "V" row exactly while its namespace's "N" row lists it, and its count of sessions is the
number of "S" rows that refer to it. Only state/commands/declare_tasks.py writes the table.
"""

from collections.abc import Iterator

from raftsched.internal.v1.task_versions_pb2 import ScheduleReport, TaskVersion, TaskVersions
from raftsched.store import keys, rows
from raftsched.store.environment import Reader, View
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_SESSION_NAMESPACE
from raftsched.store.writer import Writer


def namespace_key(namespace: str) -> bytes:
    return b"N" + keys.digest_key((namespace.encode(),))


def version_key(namespace: str, digest: bytes) -> bytes:
    return b"V" + keys.digest_key((namespace.encode(),)) + digest


def session_key(session: int, namespace: str) -> bytes:
    return b"S" + keys.pack_id(session) + namespace.encode()


def report_key(session: int) -> bytes:
    return b"R" + keys.pack_id(session)


def get_report(reader: Reader, session: int) -> ScheduleReport:
    return ScheduleReport.FromString(reader.get(reader.tables.task_versions, report_key(session)) or b"")


def reports(view: View) -> Iterator[tuple[int, ScheduleReport]]:
    """Yields each session that has a report, with the report."""
    for key, value in with_prefix(view, view.tables.task_versions, b"R"):
        yield keys.unpack_id(key.removeprefix(b"R")), ScheduleReport.FromString(value)


def digest_of(version: TaskVersion) -> bytes:
    return keys.digest_key((version.SerializeToString(),))


def of_namespace(reader: Reader, namespace: str) -> TaskVersions:
    return TaskVersions.FromString(reader.get(reader.tables.task_versions, namespace_key(namespace)) or b"")


def get_version(reader: Reader, namespace: str, digest: bytes) -> TaskVersion:
    return TaskVersion.FromString(reader.get(reader.tables.task_versions, version_key(namespace, digest)) or b"")


def may_declare(reader: Reader, session: int, namespace: str) -> bool:
    """Whether the session is open, is not draining, and is not restricted to another namespace."""
    return _is_running(reader, session) and serves(reader, session, namespace)


def may_report(reader: Reader, session: int, namespace: str) -> bool:
    """Whether the session is open and is not draining. If a namespace is given, it must be restricted to that."""
    own = reader.get(reader.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session))
    return _is_running(reader, session) and (not namespace or own == namespace.encode())


def _is_running(reader: Reader, session: int) -> bool:
    value = reader.get(reader.tables.sessions, keys.pack_id(session))
    return value is not None and (row := rows.SessionRow.unpack(value)).open and not row.draining


def serves(reader: Reader, session: int, namespace: str) -> bool:
    return reader.get(reader.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session)) in (None, namespace.encode())


def of_session(reader: View | Writer, session: int) -> dict[str, bytes]:
    """Returns the digests of the versions that the session has declared, by namespace."""
    prefix = session_key(session, "")
    found = with_prefix(reader, reader.tables.task_versions, prefix)
    return {key.removeprefix(prefix).decode(): digest for key, digest in found}
