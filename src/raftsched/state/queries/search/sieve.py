"""Finds the matches among many jobs: rules out most of them as arrays, and decodes only the rest.

There are three stages, of rising cost: the jobs' heads; their names, labels and payloads as raw bytes; and whole rows.
Invariant: the first two never rule out a job that `JobMatcher.matches` accepts, and that method decides about the rest.
"""

from collections.abc import Collection, Iterator
from itertools import compress

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import STATE_OF_FIRED, STATES_OF_STORED
from raftsched.state.queries.search import scopes
from raftsched.state.queries.search.matchers import JobMatcher
from raftsched.state.queries.search.progress import PROGRESS_COST
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.environment import View
from raftsched.store.executions import index as execution_index
from raftsched.store.jobs import job_table
from raftsched.store.jobs.step_names import jobs_between_workflows
from raftsched.v1 import job_pb2

# The second stage takes this many jobs between two progress reports.
RAW_AT_ONCE = 256
# The fixed cost of the first stage, in roughly microseconds.
_HEADS_COST = 20
# Where the name begins in a definition.
_TAIL_AT = rows.JOB.size - job_table.HEAD_BYTES
ALL_STATES = frozenset(job_pb2.JobState.values())


class JobSieve(JobMatcher):
    """Finds only jobs whose rows.JOB_STATE is among `stored_states`.

    `states` are values of raftsched.v1.JobState. The sieve passes over most jobs in other states, but not all.
    """

    def __init__(
        self,
        view: View,
        wanted: job_pb2.JobFilter,
        *,
        states: Collection[int] = ALL_STATES,
        stored_states: Collection[int] = STATES_OF_STORED,
    ) -> None:
        super().__init__(view, wanted)
        states = {wanted.state}.intersection(states) if wanted.state else set(states)
        # Whether a job may match, by its stored state. The state 0 is that of a missing job.
        self._has_state = np.zeros(256, np.bool_)
        self._has_state[[one for one in stored_states if not states.isdisjoint(STATES_OF_STORED[one])]] = True
        # The statuses that the execution of a matching fired one-off may have.
        self._statuses = {one for one in ExecutionState if STATE_OF_FIRED[one] in states}
        self._scopes = frozenset([scopes.Scope(wanted.namespace, wanted.queue, wanted.handler)])

    def find(self, ids: Ints, heads: Records) -> Iterator[tuple[int, bytes | None]]:
        """Yields the position and the row of each match, in order.

        In between, whenever `cost` is due to be reported, it yields the last position that it has passed, and None.
        """
        for some in _parts(self._by_heads(heads), RAW_AT_ONCE):
            for few in _parts(self._by_raw_bytes(ids, some), PROGRESS_COST):
                positions = dict(zip(arrays.as_keys(ids[few]), few.tolist(), strict=True))
                self.cost += len(few)
                for packed_job, job_row in self._by_texts(job_table.get_many(self._view, positions)):
                    if self.matches(packed_job, job_row):
                        yield positions[packed_job], job_row
                    elif self.cost >= PROGRESS_COST:
                        yield positions[packed_job], None
                yield from self._report(few.item(-1))
            yield from self._report(some.item(-1))
        yield from self._report(len(ids) - 1)

    def _report(self, position: int) -> Iterator[tuple[int, None]]:
        if self.cost >= PROGRESS_COST:
            yield position, None

    def _by_heads(self, heads: Records) -> Ints:
        """Returns the positions of the jobs that may match."""
        self.cost += min(len(heads), _HEADS_COST)
        may_match: Mask = self._has_state.take(heads["state"])
        if self._only_recurring and not self._view.entries(self._view.tables.waits):
            may_match &= heads["schedule"] != 0
        elif self._only_recurring:
            # A job that is downstream of a recurring one has no schedule, but it never becomes a fired one-off.
            may_match &= (heads["schedule"] != 0) | (heads["state"] != rows.JOB_FIRED)
        positions = may_match.nonzero()[0]
        if self._last_outcomes:
            positions = positions[self._may_have_status(heads["last_execution"][positions], self._last_outcomes)]
        if len(self._statuses) < len(ExecutionState):
            is_other = heads["state"][positions] != rows.JOB_FIRED
            is_other[~is_other] = self._may_have_status(heads["last_execution"][positions[~is_other]], self._statuses)
            positions = positions[is_other]
        if self._names and len(positions):
            is_within, cost = scopes.are_within(self._view, self._scopes, arrays.ints(heads["profile"][positions]))
            positions, self.cost = positions[is_within], self.cost + cost
        return positions

    def _may_have_status(self, executions: Records, statuses: Collection[int]) -> Mask:
        found: Mask = executions != 0
        if len(ids := arrays.ints(executions[found])):
            is_listed, cost = execution_index.are_listed(self._view, statuses, ids)
            if is_listed is None:
                is_listed = np.isin(self._executions.statuses(ids), [*statuses])
                # Adjacent ids share the page of their pointers.
                cost += len(ids) // 16 + 2 * len(arrays.run_starts(ids >> execution_index.SECTION_BITS))
            found[found], self.cost = is_listed, self.cost + cost
        return found

    def _by_raw_bytes(self, ids: Ints, positions: Ints) -> Ints:
        if self._needs_tail:
            positions = positions[self._tails_may_match(ids[positions])]
        if self._contents and not self._contents.reads_rows:
            self.cost += 2 * len(positions)
            packed_jobs = arrays.as_keys(ids[positions])
            is_candidate = self._contents.with_key_and_payload(packed_jobs).__contains__
            positions = arrays.ints([*compress(positions.tolist(), map(is_candidate, packed_jobs))])
        return positions

    def _tails_may_match(self, ids: Ints) -> Mask:
        self.cost += len(ids)
        stored = job_table.get_stored(self._view, arrays.as_keys(ids))
        found = np.ones(len(ids), np.bool_)
        for packed in self._packed_labels:
            # Usually no job has a rare label, which one search shows.
            found &= packed in b"".join(stored) and [one.find(packed) >= 0 for one in stored]
        if part := self._name_part.encode():
            # Folding may turn other letters into ASCII, so only whole rows can decide about those.
            has_part = [one.lower().find(part) >= 0 or not one[_TAIL_AT:].isascii() for one in stored]
            found &= self._may_be_steps(ids) | has_part
        return found

    def _may_be_steps(self, ids: Ints) -> Mask:
        found = np.zeros(len(ids), np.bool_)
        if not self._step_part or not self._view.entries(self._view.tables.workflows):
            return found
        no_steps = range(0)
        for at, job in enumerate(ids.tolist()):
            if job not in no_steps:
                self.cost += 2
                no_steps = jobs_between_workflows(self._view, job)
                found[at] = job not in no_steps
        return found

    def _by_texts(self, jobs: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        if not self._contents or not self._contents.reads_rows:
            return jobs
        self.cost += len(jobs)
        return self._contents.candidate_jobs(jobs)


def _parts(positions: Ints, size: int) -> Iterator[Ints]:
    return (positions[start : start + size] for start in range(0, len(positions), size))
