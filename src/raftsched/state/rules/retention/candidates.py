"""The executions that one command considers for removal, with what it knows about them and their jobs as arrays."""

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.retention.ages import ends_ms
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Mask
from raftsched.store.cursors import ids_with_rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_heads
from raftsched.store.records.expiry_rows import Awaited


class Candidates:
    """Distinct executions in ascending order of id. Every array is parallel to `batch`, and as of the construction.

    An execution is *plain* if it has succeeded or is cancelled, and nothing special applies to its job: the job exists,
    is no child that its parent keeps, and has no executions that wait for an older one or were stepped over. Nearly all
    executions are plain, and the rules decide about those as arrays. They examine the others row by row.

    Invariant: both paths make the same writes, in the same order.
    """

    def __init__(self, context: ApplyContext, batch: ExecutionBatch) -> None:
        self._context = context
        self.batch, self.jobs, self.statuses = batch, batch["job"], batch["status"]
        self.distinct_jobs: list[int] = arrays.distinct(self.jobs).tolist()
        with context.prefetcher.batch("job_heads", self.jobs):
            heads = job_heads.read(context.writer, self.jobs)
        # The state is 0 if the job was deleted. Then delete.py removes its history.
        self.job_states, self.newest = heads["state"].astype(np.int64), heads["last_execution"].astype(np.int64)
        self.is_newest: Mask = self.newest == batch.ids
        self.is_closed: Mask = (self.job_states == rows.JOB_FIRED) | (self.job_states == rows.JOB_CANCELLED)
        # The jobs' current profiles, which decide their retention. An execution's own stands in for a deleted job's.
        self.profiles = context.catalog.columns(np.where(self.job_states, heads["profile"], batch["profile"]))
        self.ends_ms = ends_ms(context, batch)
        # The families that keep some of the jobs, by job.
        self.keepers = kept_children.keepers(context, self.distinct_jobs)
        # Only for these jobs does the removal of an execution have to clean up OLDER waiters, or STEPPED_OVER flags.
        self.jobs_with_waiters = expiry.awaited_jobs(context, Awaited.OLDER, self.distinct_jobs)
        self.jobs_with_flags = expiry.awaited_jobs(context, Awaited.STEPPED_OVER, self.distinct_jobs)
        self._jobs_with_extras: list[int] | None = None
        self.is_plain = self._find_plain()

    def _find_plain(self) -> Mask:
        has_ended = (self.statuses == ExecutionState.SUCCEEDED) | (self.statuses == ExecutionState.CANCELLED)
        is_special = self.are_of([*self.keepers, *self.jobs_with_waiters, *self.jobs_with_flags])
        found: Mask = has_ended & (self.job_states != 0) & ~is_special
        return found

    def are_of(self, jobs: list[int]) -> Mask:
        """Whether each execution belongs to one of these jobs."""
        return arrays.is_among(self.jobs, arrays.ints(jobs)) if jobs else np.zeros(len(self.batch), np.bool_)

    def have_extra(self, among: Mask, kind: int, executions: arrays.Ints | None = None) -> Mask:
        """Whether each execution is `among`, and its job has this optional row.

        If the rows of this kind are keyed by an execution too, `executions` has that for each.
        """
        writer, found = self._context.writer, np.zeros(len(self.batch), np.bool_)
        if self._jobs_with_extras is None:
            self._jobs_with_extras = [*ids_with_rows(writer.cursor(writer.tables.extras), b"", self.distinct_jobs)]
        if len(positions := (among & self.are_of(self._jobs_with_extras)).nonzero()[0]):
            wanted = [keys.extra(packed_job, kind) for packed_job in arrays.as_keys(self.jobs[positions])]
            if executions is not None:
                wanted = [*map(bytes.__add__, wanted, arrays.as_keys(executions[positions]))]
            found[positions] = [value is not None for value in writer.get_each(writer.tables.extras, wanted)]
        return found

    def may_be_read(self, among: Mask) -> Mask:
        """Whether each execution is `among`, and ResultReaders would have to search for readers of its result."""
        context = self._context
        if not context.graph.has_edges:
            return np.zeros(len(self.batch), np.bool_)
        upstreams = [*ids_with_rows(context.writer.cursor(context.tables.edges), b"", self.distinct_jobs)]
        return (
            among & self.are_of(upstreams)
            | self.have_extra(among, keys.EXTRA_RETIREMENT)
            | self.have_extra(among, keys.EXTRA_READERS, self.batch.ids)
        )
