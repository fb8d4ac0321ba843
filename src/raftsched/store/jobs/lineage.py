"""Follows a job's history back into the jobs that it has replaced, so that none of their ticks runs again.

A job's *lineage* is its predecessor, that job's predecessor, and so on. A tick is *forgotten* if retention may have
removed its execution, so that it is unknown whether the tick has run.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.writer import Writer

# The most predecessors that are followed. Earlier ones count as deleted.
_MAX_PREDECESSORS = 50


@dataclass(frozen=True, slots=True)
class Predecessor:
    packed_job: bytes
    # None if the job has been deleted.
    job_row: bytes | None
    replaced_ms: int
    # The time up to which its ticks are forgotten, in addition to those behind a missing link of its history.
    forgotten_ms: int


def of_job(reader: View | Writer, packed_job: bytes) -> Iterator[Predecessor]:
    """Yields the job's lineage, newest first. It ends with the first job that has been deleted."""
    job_row, left = job_table.get(reader, packed_job), _MAX_PREDECESSORS
    while job_row and (earlier := reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_PREDECESSOR))):
        replaced_ms = rows.number_at(job_row, rows.JOB_CREATED_MS)
        packed_job, job_row, left = earlier, job_table.get(reader, earlier) if left else None, left - 1
        forgotten_ms = forgotten_until_ms(reader, packed_job) if job_row else replaced_ms
        yield Predecessor(packed_job, job_row, replaced_ms, forgotten_ms)


def forgotten_until_ms(reader: View | Writer, packed_job: bytes) -> int:
    return int.from_bytes(reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_FORGOTTEN_UNTIL)) or b"")


def forget_until(writer: Writer, packed_job: bytes, until_ms: int) -> None:
    if until_ms > forgotten_until_ms(writer, packed_job):
        writer.put(writer.tables.extras, keys.extra(packed_job, keys.EXTRA_FORGOTTEN_UNTIL), keys.pack_id(until_ms))


def earlier_history(reader: View | Writer, packed_job: bytes) -> tuple[int, int, int]:
    """Returns where a search continues once it has passed the job's first execution.

    That is the newest execution of the nearest predecessor that has any (or 0), the time at which that job was
    replaced, and the time up to which the ticks of the predecessors until there are forgotten.
    """
    forgotten_ms = 0
    for one in of_job(reader, packed_job):
        forgotten_ms = max(forgotten_ms, one.forgotten_ms)
        if one.job_row and (newest := rows.number_at(one.job_row, rows.JOB_LAST_EXECUTION)):
            return newest, one.replaced_ms, forgotten_ms
    return 0, 0, forgotten_ms
