"""Leaves out the writes of shared rules that earlier levels do not make."""

from collections.abc import Sequence

from raftsched.state.memory.dependency_queue import DependencyQueue
from raftsched.store import rows
from raftsched.store.records.expiry_rows import Check, Timing
from raftsched.store.records.expiry_writer import ExpiryWriter


class NoExpiryIndex(ExpiryWriter):
    """Up to level 3, retention searches for what has expired."""

    def add_check(self, timing: Timing, time_ms: int, kind: Check, numbers: Sequence[int]) -> None:
        pass

    def restart_count(self, packed_job: bytes) -> None:
        pass

    def note_upstream_failed(self, packed_job: bytes, now_ms: int) -> None:
        pass


class DependencyQueueOfLevel2(DependencyQueue):
    def add_excluded(self, packed_job: bytes, first_ms: int, last_ms: int) -> None:
        """Downstream jobs do not learn of skipped ticks."""


def has_name(job_row: bytes) -> bool:
    """Up to level 3, only a job with a name leaves its chain of successors when it is removed."""
    return job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME
