"""Propagates the successes of many one-offs at once: a fast path that writes the same rows as instances.py.

Each success arrives as an item of the dependency work queue, the stored FIFO of outcomes that downstreams have yet to
receive (work_queue.py). A one-off downstream has a single instance and no earlier execution, so this is simpler than
recurring_successes.py. If any downstream of a success is not eligible for the fast path, the item is returned to the
queue, and instances.py notifies all its downstreams. The eligible ones are then notified twice, but count the success
only once. The fast path is used from level 2 on.
"""

from collections.abc import Sequence
from functools import cache

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies.recurring_successes import (
    downstreams_of,
    needed_successes,
    put_waits,
    starts_freely,
)
from raftsched.state.rules.occurrences.spawn import spawn_downstreams
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import (
    WAIT_HEAD,
    Ended,
    Instance,
    InstanceState,
    Work,
    pack_instance,
    pack_outcome,
)

_OPEN, _FIRED, _SUCCEEDED = int(InstanceState.OPEN), int(InstanceState.FIRED), int(Ended.SUCCEEDED)
# The row prefix of a job that is BLOCKED and has no execution.
_BLOCKED_AND_NEVER_RUN = bytes((rows.JOB_BLOCKED,)) + keys.NO_EXECUTION


def notify(context: ApplyContext, batch: Sequence[Work]) -> tuple[list[Work], int]:
    """Counts the successes in their downstreams, and starts the jobs whose dependency rules are met.

    Returns the work items that remain for instances.py, and the number of edges (upstream-downstream pairs) read.
    """
    upstreams = id_columns.split_ids(id_columns.pack_ids([work.job for work in batch]))
    edges = downstreams_of(context, upstreams)
    eligible = _eligible_downstreams(
        context, sorted({packed_job for downstreams in edges for packed_job in downstreams})
    )
    is_stored = context.writer.cursor(context.tables.waits).set_key
    left: list[Work] = []
    successes: dict[bytes, int] = {}
    written: dict[bytes, bytes] = {}
    for work, upstream, downstreams in zip(batch, upstreams, edges, strict=False):
        outcome, is_handled = pack_outcome(_SUCCEEDED, work.execution), bool(downstreams)
        for packed_job in downstreams:
            key = packed_job + keys.NO_INSTANCE + upstream
            _, needed, counted = eligible.get(packed_job, (b"", 0, 0))
            if not needed or key in written or (counted and is_stored(key)):
                is_handled = False
            else:
                written[key], successes[packed_job] = outcome, successes.get(packed_job, counted) + 1
        if not is_handled:
            left.append(work)
    put_waits(context, written | _start_met(context, successes, eligible))
    return [*left, *batch[len(edges) :]], sum(map(len, edges))


def _eligible_downstreams(context: ApplyContext, packed_jobs: Sequence[bytes]) -> dict[bytes, tuple[bytes, int, int]]:
    """Returns the downstreams that the fast path can handle: BLOCKED jobs that have counted only successes so far.

    Maps each packed job id to (job row, successes needed, successes counted).
    """
    cursor, eligible = context.writer.cursor(context.tables.waits), {}
    is_free = cache(lambda profile_key: starts_freely(context.catalog.profile(profile_key)))
    for packed_job, job_row in zip(packed_jobs, job_table.get_each(context.writer, packed_jobs), strict=True):
        if not (job_row and job_row.startswith(_BLOCKED_AND_NEVER_RUN) and is_free(job_row[rows.JOB_PROFILE])):
            continue
        if packed_job in context.tracked or packed_job in context.successors or not (wait := cursor.get(packed_job)):
            continue
        counted = 0
        if cursor.next() and cursor.key() == packed_job + keys.NO_INSTANCE:
            counts = Instance.unpack(cursor.value())
            if counts != Instance(succeeded=(counted := counts.succeeded)):
                continue
        eligible[packed_job] = job_row, needed_successes(wait[WAIT_HEAD], len(wait), False), counted
    return eligible


def _start_met(
    context: ApplyContext, successes: dict[bytes, int], eligible: dict[bytes, tuple[bytes, int, int]]
) -> dict[bytes, bytes]:
    """Starts the jobs that have enough successes. Returns the instance rows to write for all jobs in `successes`."""
    met, instances = [], {}
    for packed_job, count in successes.items():
        job_row, needed, _ = eligible[packed_job]
        if count >= needed:
            met.append((packed_job, job_row, 0))
        else:
            instances[packed_job + keys.NO_INSTANCE] = pack_instance(_OPEN, count, 0, 0, False, 0, 0)
    for packed_job, execution in spawn_downstreams(context, met):
        instances[packed_job + keys.NO_INSTANCE] = pack_instance(
            _FIRED, successes[packed_job], 0, 0, False, execution, 0
        )
    return instances
