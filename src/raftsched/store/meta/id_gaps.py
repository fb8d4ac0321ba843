"""The ids that restores have skipped, because the old cluster may have given them out after its backup.

    meta: META_ID_GAPS -> a Gap for each restore, oldest first

Invariant: after a restore, every new job, execution, session, backfill, bulk action and alert has an id above the gap's
`end`. Fencing tokens, audit records and positions in the change feed derive from the log index instead.

A restore also writes the row into a state that is not settled yet.
"""

import struct
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.environment import Reader, Table
from raftsched.store.meta import meta_keys
from raftsched.store.meta.meta_rows import StateRow
from raftsched.store.records import alert_rows

META_ID_GAPS = b"id_gaps"

_GAP = struct.Struct(">5Q")


class Gap(NamedTuple):
    """The backup's newest id of each kind, and the last skipped id. The ids of profiles and schedules skip nothing."""

    jobs: int
    executions: int
    profiles: int
    schedules: int
    end: int


def read(reader: Reader) -> list[Gap]:
    return [Gap(*fields) for fields in _GAP.iter_unpack(reader.get(reader.tables.meta, META_ID_GAPS) or b"")]


def jobs_until(reader: Reader, job: int) -> int:
    """Returns how many job ids have been given out, up to this one."""
    return job - sum(max(0, min(job, gap.end) - gap.jobs) for gap in read(reader))


def executions_until(reader: Reader, execution: int) -> int:
    """Returns how many execution ids have been given out, up to this one."""
    return execution - sum(max(0, min(execution, gap.end) - gap.executions) for gap in read(reader))


def skip(reader: Reader, state: StateRow, end: int) -> list[tuple[Table, bytes, bytes]]:
    """Skips all ids up to `end`, which must exceed them. Changes `state`, and returns the other rows to write."""
    meta = reader.tables.meta
    gaps = [*read(reader), Gap(state.jobs, state.executions, state.profiles, state.schedules, end)]
    # The number of stored executions is the newest id minus this count.
    removed = int.from_bytes(reader.get(meta, meta_keys.META_REMOVED) or b"") + end - state.executions
    state.jobs = state.executions = state.sessions = end
    return [
        (meta, META_ID_GAPS, b"".join(_GAP.pack(*gap) for gap in gaps)),
        (meta, meta_keys.META_REMOVED, keys.pack_id(removed)),
        (meta, meta_keys.META_BACKFILLS, keys.pack_id(end)),
        (reader.tables.alerts, alert_rows.RAISED, keys.pack_id(end)),
    ]
