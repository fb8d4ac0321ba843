"""Stores the *standing* of recurring jobs: what has gone wrong since a job's last success.

    meta: META_STANDING, job u64 -> Standing

A job has this row only while a run counts against it, so a success writes nothing unless it ends a failure. The row
outlasts the executions that it describes. state/memory/standings.py has the rules.
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.cursors import ids_with_rows
from raftsched.store.environment import Reader
from raftsched.store.meta.meta_keys import META_STANDING
from raftsched.store.writer import Writer

_ROW = struct.Struct(">QQBQQ?")


class Standing(NamedTuple):
    """The unsuccessful runs of a job since its last success."""

    # Of those runs, the one with the latest scheduled time; that time; and its state when it was last unsuccessful.
    execution: int
    tick_ms: int
    status: int
    # When the first of them failed or was cancelled.
    since_ms: int
    # The runs that the overlap policy has replaced since one last finished, and whether any of them had started.
    replaced: int = 0
    has_replaced_started: bool = False


def get(reader: Reader, packed_job: bytes) -> Standing | None:
    value = reader.get(reader.tables.meta, META_STANDING + packed_job)
    return None if value is None else Standing._make(_ROW.unpack(value))


def put(writer: Writer, packed_job: bytes, standing: Standing | None) -> None:
    if standing is None:
        writer.delete(writer.tables.meta, META_STANDING + packed_job)
    else:
        writer.put(writer.tables.meta, META_STANDING + packed_job, _ROW.pack(*standing))


def any_exists(writer: Writer) -> bool:
    return writer.has_rows(writer.tables.meta, META_STANDING)


def jobs_among(writer: Writer, jobs: Sequence[int]) -> list[int]:
    """Returns those of the jobs that have a standing, in ascending order."""
    return [*ids_with_rows(writer.cursor(writer.tables.meta), META_STANDING, jobs)]


def forget(writer: Writer, packed_jobs: Sequence[bytes]) -> None:
    for job in jobs_among(writer, [*map(keys.unpack_id, packed_jobs)]) if any_exists(writer) else ():
        put(writer, keys.pack_id(job), None)
