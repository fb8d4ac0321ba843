"""The table `key_holders`: work that still holds a key, or a place in a limit, after its lease has ended.

A *holder* is a cancelled or timed-out handler that has not stopped yet, or the family of an ended parent with
unfinished children. state/rules/job_keys/holders.py has the rules. A key begins with its kind:

    HANDLER, attempt -> StoppingHandler
    FAMILY, family u64 -> Root
    BY_SESSION, session u64, attempt -> empty
    BY_KEY, Root, the key of the holder's own row -> empty
    BY_JOB, job u64, attempt -> empty       the handler counts against this job's overlap policy
    JOBS, attempt, job u64 -> empty         the same in reverse

An attempt is (execution u64, token u64), since several attempts of one execution may have timed out. Rows that
earlier releases wrote may have no token there, and no profile or reason at the end of the value.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import families
from raftsched.store.jobs import key_rows
from raftsched.store.writer import Writer

HANDLER, FAMILY, BY_SESSION, BY_KEY, BY_JOB, JOBS = b"H", b"F", b"S", b"K", b"J", b"O"
_HANDLER = struct.Struct(">QQQQQI")
_PROFILE = struct.Struct(">I")
_ROOT_BYTES = key_rows.DIGEST_BYTES + keys.ID_BYTES

# The job with a job key at the top of a tree, as its key's digest and then its id. Empty if the tree has no job key.
Root = bytes


class StoppingHandler(NamedTuple):
    execution: int
    session: int
    token: int
    leased_ms: int
    # When its places are freed even if the handler still runs.
    until_ms: int
    # An interned id; 0 for none.
    concurrency_key: int
    root: Root
    # The profile whose limits it counts against. With 0, it counts only against `concurrency_key`.
    profile: int
    # The raftsched.v1.CancelReason for which it must stop; 0 if that is not known.
    reason: int

    @classmethod
    def unpack(cls, value: bytes) -> "StoppingHandler":
        tail = value[_HANDLER.size :]
        root = tail[:_ROOT_BYTES] if len(tail) >= _ROOT_BYTES else b""
        profile, reason = tail[len(root) :][: _PROFILE.size], tail[len(root) + _PROFILE.size :]
        return cls._make((*_HANDLER.unpack_from(value), root, int.from_bytes(profile), int.from_bytes(reason)))

    @property
    def attempt(self) -> bytes:
        return keys.pack_id(self.execution) + keys.pack_id(self.token)

    def rows(self) -> dict[bytes, bytes]:
        attempt, value = keys.pack_id(self.execution), _HANDLER.pack(*self[:-3]) + self.root
        if self.profile:
            attempt, value = self.attempt, value + _PROFILE.pack(self.profile)
            value += bytes((self.reason,)) if self.reason else b""
        own = HANDLER + attempt
        found = {own: value, BY_SESSION + keys.pack_id(self.session) + attempt: b""}
        return found | ({BY_KEY + self.root + own: b""} if self.root else {})


def family_rows(family: int, root: Root) -> dict[bytes, bytes]:
    own = FAMILY + keys.pack_id(family)
    return {own: root, BY_KEY + root + own: b""}


def job_rows(packed_job: bytes, attempt: bytes) -> dict[bytes, bytes]:
    return {BY_JOB + packed_job + attempt: b"", JOBS + attempt + packed_job: b""}


def put(writer: Writer, rows: dict[bytes, bytes]) -> None:
    for key, value in rows.items():
        writer.put(writer.tables.key_holders, key, value)


def handlers_of(reads: Reads, execution: int) -> Iterator[StoppingHandler]:
    """Returns the stopping handlers of one execution, oldest first."""
    return (StoppingHandler.unpack(value) for _, value in _rows_under(reads, HANDLER + keys.pack_id(execution)))


def handlers(reads: Reads, session: int = 0) -> Iterator[StoppingHandler]:
    """Returns the stopping handlers of one session, or of all."""
    attempts = _rows_under(reads, BY_SESSION + keys.pack_id(session) if session else HANDLER)
    values = (reads.get(reads.tables.key_holders, HANDLER + attempt) for attempt, _ in attempts)
    return map(StoppingHandler.unpack, filter(None, values))


def attempts_of_job(reads: Reads, packed_job: bytes) -> Iterator[bytes]:
    """Returns the attempts whose stopping handlers count against the job's overlap policy."""
    return (attempt for attempt, _ in _rows_under(reads, BY_JOB + packed_job))


def handlers_of_job(reads: Reads, packed_job: bytes) -> Iterator[bytes]:
    """Like `attempts_of_job`, but returns the keys of their executions."""
    return (attempt[: keys.ID_BYTES] for attempt in attempts_of_job(reads, packed_job))


def jobs_of(reads: Reads, attempt: bytes) -> list[bytes]:
    """Returns the jobs against whose overlap policies the attempt's stopping handler counts."""
    return [packed_job for packed_job, _ in _rows_under(reads, JOBS + attempt)]


def held_by(reads: Reads, family: int) -> Root:
    return reads.get(reads.tables.key_holders, FAMILY + keys.pack_id(family)) or b""


def holders_below(reads: Reads, root: Root, kind: bytes) -> Iterator[int]:
    """Returns the ids of a tree's holders of the kind HANDLER or FAMILY."""
    return (keys.unpack_id(rest[: keys.ID_BYTES]) for rest, _ in _rows_under(reads, BY_KEY + root + kind))


def _rows_under(reads: Reads, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rest of each key that has this prefix, with its value."""
    cursor = reads.cursor(reads.tables.key_holders)
    for key, value in cursor.iternext() if cursor.set_range(prefix) else ():
        if not key.startswith(prefix):
            return
        yield key.removeprefix(prefix), value


def root_of(reads: Reads, job: int) -> Root:
    """Returns the root of the job's tree, which may be the job itself."""
    while siblings := families.range_of(reads, job):
        # A holder remembers its root, whose rows retention may have removed.
        if root := held_by(reads, siblings.family):
            return root
        job = families.get(reads, siblings.family).job
    digest = key_rows.of_job(reads, keys.pack_id(job)).digest
    return digest and digest + keys.pack_id(job)


def digest_of(root: Root) -> bytes:
    return root[: key_rows.DIGEST_BYTES]


def holding_jobs(reads: Reads, digest: bytes) -> Iterator[int]:
    """Yields the jobs of a key whose trees have holders. Only replays lead to more than one."""
    cursor, prefix, job = reads.cursor(reads.tables.key_holders), BY_KEY + digest, 0
    while cursor.set_range(prefix + keys.pack_id(job + 1)) and cursor.key().startswith(prefix):
        job = keys.unpack_id(cursor.key().removeprefix(prefix)[: keys.ID_BYTES])
        yield job


def cancellable_jobs(reads: Reads, namespace: str, handler: str, text: str) -> list[int]:
    """Returns the key's jobs that are unfinished, or have unfinished descendants."""
    digest = key_rows.digest(key_rows.scope(namespace, handler), text)
    parents = [
        job for job in holding_jobs(reads, digest) if any(holders_below(reads, digest + keys.pack_id(job), FAMILY))
    ]
    return [*dict.fromkeys(parents + key_rows.unfinished_jobs(reads, namespace, handler, text))]


def job_ahead(reads: Reads, job: int) -> int:
    """Returns the job of the same key whose work must end before this waiting job may begin, or 0.

    That is the job itself if its replay starts afresh, until the earlier children have stopped.
    """
    if not (digest := key_rows.of_job(reads, packed_job := keys.pack_id(job)).digest):
        return 0
    jobs = reads.get(reads.tables.job_keys, digest) or b""
    if jobs[keys.ID_BYTES :] == packed_job:
        return keys.unpack_id(jobs[: keys.ID_BYTES])
    return next((one for one in holding_jobs(reads, digest) if one != job or _is_stopping(reads, digest, job)), 0)


def _is_stopping(reads: Reads, digest: bytes, job: int) -> bool:
    """Whether a replay of the job has left a family behind whose work has yet to stop."""
    own = list(families.of_job(reads, job))
    has_handlers = any(holders_below(reads, digest + keys.pack_id(job), HANDLER))
    if not own:
        # Retention has removed the family.
        return has_handlers
    return any(has_handlers or held_by(reads, family.id) for family in own if family.cancelled)
