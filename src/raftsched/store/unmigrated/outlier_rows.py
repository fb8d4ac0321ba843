"""Level 6's rows of outlier detection, in the table `meta`. state/earlier/paces/outlier_detection.py has the rules."""

import struct
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from raftsched.store.environment import View
from raftsched.store.meta.meta_keys import META_EJECTION, META_FAILURE_WINDOWS
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool, read_by_pool, write_by_pool
from raftsched.store.writer import Writer

# In a trickle of jobs, each job would be a probe. So a probe waits for successes of the other workers, whose number
# doubles up to this.
PROBE_SPACING = 32
_WINDOW = struct.Struct(">4q")
_EJECTION = struct.Struct(">11q3?")
_LASTING_PROBES = 2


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
    def earliest_lease_ms(self) -> int:
        return min(self.probe_ms, self.fill_ms) if self.gets_first_attempts else self.probe_ms

    @property
    def spaced_probe_ms(self) -> int | None:
        is_spaced = self.successes_elsewhere >= min(1 << min(self.probes, PROBE_SPACING), PROBE_SPACING)
        return self.probe_ms if is_spaced else None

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
    write_by_pool(writer, META_FAILURE_WINDOWS, {(session, pool): body})


def write_ejection(writer: Writer, session: int, pool: HandlerPool, ejection: Ejection | None) -> None:
    write_by_pool(writer, META_EJECTION, {(session, pool): _EJECTION.pack(*ejection) if ejection else b""})


def read_windows(reader: View | Writer) -> Iterator[tuple[int, HandlerPool, dict[int, Window]]]:
    for session, pool, body in read_by_pool(reader, META_FAILURE_WINDOWS, 0):
        yield session, pool, {tenant: Window(*fields) for tenant, *fields in _WINDOW.iter_unpack(body)}


def read_ejections(reader: View | Writer, only_session: int = 0) -> Iterator[tuple[int, HandlerPool, Ejection]]:
    """Yields the ejections in order of session."""
    for session, pool, body in read_by_pool(reader, META_EJECTION, only_session):
        yield session, pool, Ejection(*_EJECTION.unpack(body))


def lasting_as_circuits(view: View, only_session: int) -> Iterator[tuple[int, HandlerPool, Circuit]]:
    """Yields the ejections that users see, with the fields that queries read."""
    for session, pool, one in read_ejections(view, only_session):
        if one.is_lasting:
            failures, is_proven = one.failed_probes, int(one.is_confirmed)
            yield session, pool, Circuit(failures, execution=one.execution, opened_ms=one.since_ms, escalated=is_proven)
