"""The rows of outlier detection, in the table `meta`. state/rules/executions/outlier_detection.py has the rules.

Each row is about one session in one pool. Its key is a prefix, the session's id and a hash of the pool's names. Its
value begins with those names, each followed by a byte that UTF-8 never uses.
"""

import hashlib
import struct
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_EJECTION, META_FAILURE_WINDOWS
from raftsched.store.writer import Writer

_END = b"\xff"
_WINDOW = struct.Struct(">4q")
_EJECTION = struct.Struct(">11q3?")
_LASTING_PROBES = 2


class HandlerPool(NamedTuple):
    """Names the workers that serve a queue and have a handler."""

    queue: str
    handler: str


class Window(NamedTuple):
    """A worker's recent failures at one tenant's jobs, and its successes at any tenant's, in thousandths."""

    failures: int = 0
    successes: int = 0
    failed_ms: int = 0


class Ejection(NamedTuple):
    """A worker gets only probes of a pool's work, and first attempts too if the ejection is partial.

    A Celery worker gets only probes even then, because the cluster never retries a failed Celery task (`ends_jobs`).
    """

    # The key of the window that caused the ejection.
    tenant: int
    # The time and the token of the command that ejected the worker. Its leases with higher tokens count as probes.
    since_ms: int
    token: int
    # When the last of the attempts that caused the ejection was leased.
    leased_ms: int
    # An attempt that lasts this long has outlived the failures by far, and counts as a success.
    survival_ms: int
    # The execution that the worker failed last.
    execution: int
    # The earliest time of the next probe.
    probe_ms: int
    # The earliest time at which the worker may fill its slots, while the ejection is partial.
    fill_ms: int
    probes: int = 0
    failed_probes: int = 0
    # The successes of the pool's other workers since the latest probe. The count stops at PROBE_SPACING.
    successes_elsewhere: int = 0
    # Whether another worker has done well at the tenant's jobs since this worker began to fail them.
    others_succeed: bool = False
    # Whether most of the pool fails too. The worker then still gets first attempts, unless `ends_jobs` is set.
    is_partial: bool = False
    # Whether its failures end their jobs although attempts are left, as those of Celery tasks do.
    ends_jobs: bool = False

    @property
    def gets_first_attempts(self) -> bool:
        return self.is_partial and not self.ends_jobs

    @property
    def is_lasting(self) -> bool:
        """Whether several probes have failed. A briefer ejection is not shown to users."""
        return self.failed_probes >= _LASTING_PROBES

    @property
    def is_confirmed(self) -> bool:
        """Whether the worker is known to be at fault. Until then, it may be the first to meet a general outage."""
        return self.others_succeed and self.is_lasting


def write_windows(writer: Writer, session: int, pool: HandlerPool, windows: Mapping[int, Window]) -> None:
    """Stores the windows by tenant, or deletes the row if there are none."""
    body = b"".join([_WINDOW.pack(tenant, *window) for tenant, window in windows.items()])
    _write(writer, META_FAILURE_WINDOWS, session, pool, body)


def write_ejection(writer: Writer, session: int, pool: HandlerPool, ejection: Ejection | None) -> None:
    _write(writer, META_EJECTION, session, pool, _EJECTION.pack(*ejection) if ejection else b"")


def read_windows(reader: View | Writer) -> Iterator[tuple[int, HandlerPool, dict[int, Window]]]:
    for session, pool, body in _read(reader, META_FAILURE_WINDOWS, 0):
        yield session, pool, {tenant: Window(*fields) for tenant, *fields in _WINDOW.iter_unpack(body)}


def read_ejections(reader: View | Writer, only_session: int = 0) -> Iterator[tuple[int, HandlerPool, Ejection]]:
    """Yields the ejections in order of session."""
    for session, pool, body in _read(reader, META_EJECTION, only_session):
        yield session, pool, Ejection(*_EJECTION.unpack(body))


def _write(writer: Writer, prefix: bytes, session: int, pool: HandlerPool, body: bytes) -> None:
    names, digest = _encoded(pool)
    key = prefix + keys.pack_id(session) + digest
    if body:
        writer.put(writer.tables.meta, key, names + body)
    else:
        writer.delete(writer.tables.meta, key)


def _read(reader: View | Writer, prefix: bytes, session: int) -> Iterator[tuple[int, HandlerPool, bytes]]:
    for key, value in with_prefix(reader, reader.tables.meta, prefix + (keys.pack_id(session) if session else b"")):
        queue, handler, body = value.split(_END, 2)
        yield (
            keys.unpack_id(key.removeprefix(prefix)[: keys.ID_BYTES]),
            HandlerPool(queue.decode(), handler.decode()),
            body,
        )


@lru_cache(maxsize=1_024)
def _encoded(pool: HandlerPool) -> tuple[bytes, bytes]:
    names = pool.queue.encode() + _END + pool.handler.encode() + _END
    return names, hashlib.blake2b(names, digest_size=16).digest()
