"""Examines jobs for Reclaim: counts their executions, removes old ranges of skipped ticks, and removes dead jobs.

A job is *dead* if it has no execution and can never get one: it is cancelled, or it is UPSTREAM_FAILED and the
upstreams whose replay could revive it are gone. Other jobs go with their last execution (expired_executions.py).

An UPSTREAM_FAILED job is also kept if removing it would make the next `apply` create it again. That new job might even
run, because retention may have removed the failures of its upstreams by then.
"""

from itertools import islice

from raftsched.model import levels
from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.executions.gaps import Gaps
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.jobs import declarations, operation_queue
from raftsched.state.rules.occurrences import overlap_queue
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.retention.ages import (
    UPSTREAM_SKIPS_KEPT_MS,
    Defaults,
    is_scheduled_upstream,
    past_ms,
    skips_since_ms,
)
from raftsched.state.rules.retention.max_executions import CutoffFinder, cutoff_for, is_counting
from raftsched.state.rules.retention.removal import remove_closed_jobs
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import Ended, Instance, Outcome, Wait
from raftsched.store.records.expiry_rows import Awaited, Check, Timing


def check_awaited_downstream(context: ApplyContext, packed_job: bytes) -> None:
    """Adds a check of an UPSTREAM_FAILED job for which an upstream's expired result waits.

    The job may have been kept only because that upstream had not succeeded yet. Each would wait for the other's
    removal.
    """
    if context.level >= levels.RELEASED_DEAD_STEPS:
        expiry.check_upstream_failed(context, [packed_job])


class JobExaminer:
    """Examines the jobs of one Reclaim. If a job needs more than `limit` rows, a later Reclaim continues with it."""

    def __init__(self, context: ApplyContext, defaults: Defaults, limit: int) -> None:
        self._context, self._defaults, self._limit = context, defaults, limit
        # The rows of the jobs that `finish` removes, by key.
        self._dead: dict[bytes, bytes] = {}
        self._removed_ranges = 0
        # The rows read for the current job.
        self._cost = 0

    def examine(self, job: int) -> int:
        """Applies retention to one job, and notes it for `finish` if it is dead. Returns the cost, in rows."""
        packed_job, self._cost = keys.pack_id(job), 1
        if family := kept_children.keepers(self._context, [job]).get(job):
            expiry.add_waiter(self._context, Awaited.PARENT_OF_JOB, family.job, family.id, job)
            return self._cost
        job_row = job_table.get(self._context.writer, packed_job)
        if job_row is not None:
            self._count(packed_job, job_row)
        # The job and its oldest skipped range may share one check in the expiry index. `_trim_skipped` may delete that
        # check, so it must run before `_has_died`, which adds the check again if the job needs it.
        self._trim_skipped(packed_job, job_row)
        if job_row is not None and self._has_died(packed_job, job_row):
            self._dead[packed_job] = job_row
        return self._cost

    def finish(self) -> int:
        """Removes the dead jobs. Returns the number of jobs and ranges removed."""
        for packed_job in self._dead:
            operation_queue.wake_retirement(self._context, packed_job)
        if self._dead:
            remove_closed_jobs(self._context, self._dead, {}, sweeps=False)
        return len(self._dead) + self._removed_ranges

    def _keep(self, job_row: bytes) -> int:
        profile = self._context.catalog.profile(job_row[rows.JOB_PROFILE])
        return profile.retention_executions or self._defaults.executions

    def _count(self, packed_job: bytes, job_row: bytes) -> None:
        """Updates which executions `max_executions` keeps, and adds a check for those that it no longer keeps."""
        context, job = self._context, keys.unpack_id(packed_job)
        keep, newest = self._keep(job_row), rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
        if not keep or not newest:
            return
        before, was_counting = cutoff_for(context, packed_job, keep), is_counting(context, packed_job)
        finder = CutoffFinder(context, self._limit)
        cutoff = finder.of(packed_job, newest, keep)
        self._cost += self._limit - finder.reads_left
        # An incomplete count must continue. A count that took several commands needs another check too, because it did
        # not see the executions that were added meanwhile.
        if was_counting or is_counting(context, packed_job):
            expiry.check_now(context, Check.JOBS, [job])
        if cutoff > before:
            oldest_kept = context.executions.get(keys.pack_id(cutoff))
            start = cutoff if oldest_kept is None else rows.number_at(oldest_kept, rows.EXECUTION_PREVIOUS)
            if start:
                expiry.check_now(context, Check.HISTORIES, (start, job, before))

    def _trim_skipped(self, packed_job: bytes, job_row: bytes | None) -> None:
        """Removes the job's expired ranges, or all if the job is gone. Adds a check for the oldest that stays."""
        context, job = self._context, keys.unpack_id(packed_job)
        writer, table = context.writer, context.tables.skipped
        if next(with_prefix(writer, table, packed_job), None) is None:
            return
        cutoff = cutoff_for(context, packed_job, self._keep(job_row)) if job_row else 0
        since_ms = skips_since_ms(context, self._defaults, job_row, cutoff) if job_row else keys.MAX_MS
        is_upstream = job_row is not None and is_scheduled_upstream(context, packed_job, job_row)
        blocked_ms = self._blocked_since_ms(job_row) if job_row else keys.MAX_MS
        gone: list[bytes] = []
        for key, value in islice(with_prefix(writer, table, packed_job), self._limit):
            last_ms = rows.SkippedRow.unpack(value).last_scheduled_for_ms
            if job_row is not None and last_ms >= since_ms:
                expiry.check_job_at_age(context, packed_job, job_row, last_ms)
                break
            if job_row is not None and last_ms > blocked_ms:
                expiry.check_job_at_age(context, packed_job, job_row, context.now_ms)
                break
            if is_upstream and last_ms + UPSTREAM_SKIPS_KEPT_MS >= context.now_ms:
                expiry.add_check(context, Timing.AT, last_ms + UPSTREAM_SKIPS_KEPT_MS + 1, Check.JOBS, [job])
                break
            if job_row is not None and not gone:
                for time_ms in (keys.unpack_pair(key)[1], last_ms):
                    expiry.drop_job_check(context, packed_job, job_row, time_ms)
            gone.append(key)
        if gone:
            writer.delete_adjacent(table, gone)
        if len(gone) == self._limit:
            expiry.check_now(context, Check.JOBS, [job])
        self._cost += len(gone)
        self._removed_ranges += len(gone)

    def _blocked_since_ms(self, job_row: bytes) -> int:
        """Returns when the job's newest execution fired, if that is unfinished. Later skips show whether it hangs."""
        context = self._context
        newest = context.executions.get(job_row[rows.JOB_LAST_EXECUTION])
        if context.level < levels.KEPT_OVERLAP_SKIPS or newest is None or newest[rows.EXECUTION_STATUS] in IS_TERMINAL:
            return keys.MAX_MS
        return rows.number_at(newest, rows.EXECUTION_FIRED_MS)

    def _has_died(self, packed_job: bytes, job_row: bytes) -> bool:
        """Whether the job is dead and has reached its retention age. Adds a check if it is too young."""
        context, state, newest = self._context, job_row[rows.JOB_STATE], job_row[rows.JOB_LAST_EXECUTION]
        if state == rows.JOB_CANCELLED and newest == keys.NO_EXECUTION:
            since_ms = past_ms(context, rows.number_at(job_row, rows.JOB_CANCELLED_MS))
        elif state == rows.JOB_UPSTREAM_FAILED:
            since = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_UPSTREAM_FAILED))
            if since is None:
                # A job that an earlier release put into this state may lack that row, so its age counts from now.
                expiry.on_upstream_failed(context, packed_job, job_row)
                return False
            since_ms = past_ms(context, keys.unpack_id(since))
        else:
            return False
        age_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).retention_age_ms or self._defaults.age_ms
        if not 0 < age_ms <= context.now_ms - since_ms:
            expiry.check_job_at_age(context, packed_job, job_row, since_ms)
            return False
        return state == rows.JOB_CANCELLED or not (
            context.executions.get(newest) is not None
            or Gaps(context).is_any_left(packed_job, newest)
            or overlap_queue.of_job(context, packed_job, 1)
            or declarations.would_be_recreated(context, packed_job, job_row)
            or self._may_revive(packed_job)
        )

    def _may_revive(self, packed_job: bytes) -> bool:
        """Whether an UPSTREAM_FAILED job may still run.

        It is checked again whenever an upstream is removed, or an upstream's expired result waits for it.
        """
        context = self._context
        writer, tables = context.writer, context.tables
        wait = Wait.unpack(writer.get_all(tables.waits, [packed_job])[0])
        self._cost += wait.total
        recurring = set(id_columns.split_ids(wait.gone))
        # The outcomes of the one-off upstreams that are gone. No replay can change them.
        final, may_change = Instance(), False
        for upstream in id_columns.split_ids(wait.upstreams):
            if upstream in recurring:
                # The dependency edge exists until the upstream is deleted and all its outcomes have reached this job.
                may_change |= writer.get(tables.edges, keys.edge(upstream, packed_job)) is not None
                continue
            value = writer.get(tables.waits, packed_job + keys.NO_INSTANCE + upstream)
            ended = Outcome.unpack(value).ended if value is not None else Ended.NONE
            if context.graph.is_end_pending(upstream, keys.NO_INSTANCE):
                may_change = True
            elif job_table.get(writer, upstream) is not None:
                may_change |= ended != Ended.SUCCEEDED
            else:
                final.count(ended, 1)
        counts = {"succeeded": final.succeeded, "failed": final.failed, "skipped": final.skipped}
        return may_change and evaluate_rule(Rule(wait.rule), wait.total, **counts) is not Verdict.NEVER
