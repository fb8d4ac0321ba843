"""Finds the upstreams that will not run for a tick, so that an instance does not wait for them.

An instance is a dependent job's occurrence for one tick. A job with its own schedule is *excluded* from a tick if it
has skipped that tick. A dependent job is excluded if it has no instance for the tick, and all of its recurring
upstreams are excluded or cancelled.

An exclusion never creates an instance. For example, if `report` depends on `a` and `b`, and `a` skips 02:00, then `a`
counts as skipped once `b` finishes 02:00. If `b` skips that tick too, `report` has no instance for it.
"""

from collections.abc import Iterator
from itertools import islice

from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Wait
from raftsched.v1 import execution_pb2

# The most skip records that are read, backwards from a tick, to find a range of skipped ticks that covers it. One read
# is not enough: a skipped trigger has a separate record, which may sort between the range's start and the tick.
_MAX_SKIP_ROWS_READ = 10
# The most transitive upstreams that `is_tick_propagating` searches.
_MAX_ANCESTORS = 1_000


def is_tick_propagating(context: ApplyContext, packed_job: bytes, instance: bytes) -> bool:
    """Whether the tick may still reach the job, because the job or a transitive upstream has an instance for it."""
    writer, tables = context.writer, context.tables
    found, seen = [packed_job], {packed_job}
    while found and len(seen) <= _MAX_ANCESTORS:
        key = found.pop()
        value = writer.get(tables.waits, key)
        if value is None or is_cancelled(context, key):
            continue
        if writer.get(tables.waits, key + instance) is not None:
            return True
        above = [upstream for upstream in id_columns.split_ids(Wait.unpack(value).upstreams) if upstream not in seen]
        found += above
        seen.update(above)
    return False


def is_cancelled(context: ApplyContext, packed_job: bytes) -> bool:
    """Whether the job is cancelled or deleted."""
    job_row = job_table.get(context.writer, packed_job)
    return job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED


class ExclusionSearch:
    """Finds the jobs that are excluded from one tick.

    Caches results, so discard it once anything is skipped or started.
    """

    def __init__(self, context: ApplyContext, instance_ms: int) -> None:
        self._context = context
        self._instance_ms = instance_ms
        self._known: dict[bytes, bool] = {}
        self.jobs_read = 0

    def among(self, wait: Wait) -> list[bytes]:
        """Returns the excluded upstreams of the dependent job whose rule and upstreams are in `wait`.

        Returns an empty list if a backfill has run the tick in one of the job's roots (transitive upstreams with their
        own schedule). The other roots may be backfilled next, so the instance keeps waiting for them.
        """
        found = [upstream for upstream in self._recurring(wait) if self._is_excluded(upstream)]
        return found if found and not any(map(self._is_backfilled, self._roots(wait))) else []

    def _is_excluded(self, packed_job: bytes) -> bool:
        """Whether the job is excluded, by a depth-first search of its upstreams.

        As soon as one upstream turns out not to be excluded, the same is true of every job on the path to it.
        """
        known, path = self._known, [packed_job]
        waiting: dict[bytes, list[bytes]] = {}
        while packed_job not in known:
            job = path[-1]
            if job not in known and job not in waiting:
                self.jobs_read += 1
                if (wait := self._wait(job)) is None:
                    known[job] = self._has_skipped(job)
                elif self._has_instance(job):
                    known[job] = False
                else:
                    waiting[job] = self._recurring(wait)
            if job not in known and waiting[job]:
                path.append(waiting[job].pop())
            elif known.setdefault(job, True):
                path.pop()
            else:
                known.update(dict.fromkeys(path, False))
        return known[packed_job]

    def _wait(self, packed_job: bytes) -> Wait | None:
        value = self._context.writer.get(self._context.tables.waits, packed_job)
        return Wait.unpack(value) if value is not None else None

    def _recurring(self, wait: Wait) -> list[bytes]:
        """Returns the recurring upstreams that may still report an outcome for a tick.

        `wait.gone` lists the upstreams that get no new ticks. Only the cancelled or deleted ones among them are
        omitted, because an UPSTREAM_FAILED job may still run the instances that it already has.
        """
        writer, edges = self._context.writer, self._context.tables.edges
        gone = [upstream for upstream in id_columns.split_ids(wait.gone) if is_cancelled(self._context, upstream)]
        return [
            upstream
            for upstream in id_columns.split_ids(wait.upstreams)
            if upstream not in gone and (not wait.once or writer.get(edges, keys.edges_of(upstream)) == EDGES_RECURRING)
        ]

    def _roots(self, wait: Wait) -> Iterator[bytes]:
        found = self._recurring(wait)
        seen = set(found)
        while found:
            self.jobs_read += 1
            packed_job = found.pop()
            if (above := self._wait(packed_job)) is None:
                yield packed_job
            else:
                found += [upstream for upstream in self._recurring(above) if upstream not in seen]
                seen.update(id_columns.split_ids(above.upstreams))

    def _has_instance(self, packed_job: bytes) -> bool:
        key = packed_job + keys.pack_id(self._instance_ms)
        return self._context.writer.get(self._context.tables.waits, key) is not None

    def _has_skipped(self, packed_job: bytes) -> bool:
        context, time_ms = self._context, self._instance_ms
        earlier = rows_beyond(
            context.writer.cursor(context.tables.skipped), packed_job + keys.pack_id(time_ms + 1), backwards=True
        )
        for key, value in islice(earlier, _MAX_SKIP_ROWS_READ):
            if not key.startswith(packed_job):
                break
            skip = rows.SkippedRow.unpack(value)
            if skip.last_scheduled_for_ms >= time_ms:
                job_row = job_table.get(context.writer, packed_job)
                return job_row is not None and self._range_covers(
                    packed_job, job_row, keys.unpack_id(key[keys.ID_BYTES :]), skip
                )
            if skip.count > 1:
                break
        return False

    def _range_covers(self, packed_job: bytes, job_row: bytes, first_ms: int, skip: rows.SkippedRow) -> bool:
        """Whether the tick belongs to the skipped range that starts at `first_ms`.

        A tick that missed its start deadline may have had an execution, which was cancelled. Downstreams receive that
        cancellation as a normal outcome, which may create an instance. Outcomes wait in a queue (work_queue.py),
        possibly for several log entries. The tick therefore does not count as excluded until that queue has delivered
        the cancellation.
        """
        context, time_ms = self._context, self._instance_ms
        if skip.reason == execution_pb2.SKIP_REASON_START_DEADLINE and context.graph.is_skip_pending(
            packed_job, time_ms
        ):
            return False
        if time_ms in (first_ms, skip.last_scheduled_for_ms):
            return True
        if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
            return False
        timetable = context.ticks.timetable(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
        is_unknown = not timetable.is_interval and (
            timetable.before(time_ms) is None or timetable.is_among_omitted(time_ms)
        )
        return timetable.may_tick_at(time_ms) if is_unknown else timetable.first_from(first_ms, time_ms) == time_ms

    def _is_backfilled(self, packed_job: bytes) -> bool:
        context, prefix = self._context, keys.extra_out_of_order(packed_job, self._instance_ms, b"")
        execution_keys = [key[len(prefix) :] for key, _ in with_prefix(context.writer, context.tables.extras, prefix)]
        return any(
            rows.cause_of(execution_row) == execution_pb2.EXECUTION_CAUSE_BACKFILL
            for _, execution_row in context.executions.get_many(execution_keys)
        )
