"""Evaluates job and execution filters on stored rows, and adds up the cost so that a search can bound its work."""

from functools import cached_property

import numpy as np
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.failure_groups import Grouper
from raftsched.state.queries.jobs import STATES_OF_STORED, derived_state, get_profile, jobs_of_name, waiting_of
from raftsched.state.queries.search import contents
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Mask
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.failures import error_of, failure_of
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.jobs.step_names import jobs_between_workflows, step_name
from raftsched.v1 import execution_pb2, job_pb2

# The costs, in roughly microseconds, of looking up a row, of decoding one, and of computing an error's failure group.
LOOKUP_COST = 3
DECODE_COST = 6
FAILURE_COST = 15
# The cost of evaluating `Contents` for a single row, apart from the bytes of its payload.
_CONTENTS_COST = 20
# Reading this much of large values costs 1.
_BYTES_PER_COST = 1_024
# Case folding is limited to Latin, Greek and Cyrillic letters, which fold alike in every Python version. Nodes may run
# Pythons with different Unicode tables, and a filter must match the same items on each.
_FOLDED = {code: chr(code).casefold() for code in (*range(0x530), *range(0x1E00, 0x1F00))}
_STATES = tuple(map(int, ExecutionState))
# The states of a flow in a wait. It is FAILED in the pause before a step's next try.
_SUSPENDED = (int(ExecutionState.SNOOZED), int(ExecutionState.FAILED))


class _Matcher:
    """Evaluates the conditions that job and execution filters share.

    It caches its lookups, so it must not be used after the store has changed.
    """

    def __init__(self, view: View, wanted: job_pb2.JobFilter | execution_pb2.ExecutionFilter) -> None:
        # The cost since the last call of `take_cost`. Scans add the cost of their own reads.
        self.cost = 0
        self._view = view
        # The cost of `View.read_bytes` at the last call of `take_cost`.
        self._read_cost = view.read_bytes // _BYTES_PER_COST
        self._names = {field: name for field in ("namespace", "queue", "handler") if (name := getattr(wanted, field))}
        self._profiles: dict[bytes, bool] = {}
        self._name_part = _folded(wanted.name_contains)
        self._step_part = _without_slash_spaces(self._name_part) if wanted.search_steps else ""
        # A cached range of job ids that belong to no workflow. Most jobs are not steps, so this saves most lookups.
        self._no_steps = range(0)
        self._labels = dict(wanted.labels)
        self._packed_labels = [rows.pack_job_tail("", [pair]) for pair in self._labels.items()]
        self._needs_tail = bool(self._name_part or self._labels)
        self._contents = contents.Contents(view, wanted) if contents.is_used(wanted) else None
        self._parent = wanted.parent_job_id
        # A cached range of job ids that have one parent, and the id of that parent.
        self._siblings, self._parent_of_siblings = range(0), 0

    def take_cost(self) -> int:
        read_cost = self._view.read_bytes // _BYTES_PER_COST
        cost, self.cost, self._read_cost = self.cost + read_cost - self._read_cost, 0, read_cost
        return cost

    def _charged(self, has_contents: bool) -> bool:
        """Adds the bytes just read to `cost` at once, so that a scan reports its progress after a large payload."""
        self.cost = self.take_cost() + _CONTENTS_COST
        return has_contents

    def _profile_matches(self, profile: bytes) -> bool:
        known = self._profiles.get(profile)
        if known is None:
            self.cost += LOOKUP_COST
            settings = get_profile(self._view, profile)
            known = all(getattr(settings, field) == name for field, name in self._names.items())
            self._profiles[profile] = known
        return known

    def _parent_matches(self, packed_job: bytes) -> bool:
        if (job := keys.unpack_id(packed_job)) not in self._siblings:
            self.cost += DECODE_COST
            if (found := families.range_of(self._view, job)) is None:
                return False
            self._siblings, self._parent_of_siblings = found.jobs, families.get(self._view, found.family).job
        return self._parent_of_siblings == self._parent

    def _tail_matches(self, packed_job: bytes, job_row: bytes) -> bool:
        """Whether the job's name and labels, which are at the end of its row, match the filter."""
        for packed in self._packed_labels:
            # For bytes, `find` is faster than `in`.
            if job_row.find(packed) < 0:
                return False
        is_misnamed = self._name_part and (
            job_row[rows.JOB_NAME_BYTES] == rows.NO_NAME or self._name_part not in _folded(rows.job_name(job_row))
        )
        if is_misnamed and not (self._step_part and self._step_matches(keys.unpack_id(packed_job))):
            return False
        if not self._labels:
            return True
        self.cost += LOOKUP_COST
        return self._labels.items() <= rows.JobRow.unpack(job_row).labels.items()

    def _step_matches(self, job: int) -> bool:
        if job in self._no_steps:
            return False
        self.cost += 2 * DECODE_COST
        if (step := step_name(self._view, job)) is None:
            self._no_steps = jobs_between_workflows(self._view, job)
        return step is not None and self._step_part in _without_slash_spaces(_folded(step.title))


class JobMatcher(_Matcher):
    def __init__(self, view: View, wanted: job_pb2.JobFilter) -> None:
        super().__init__(view, wanted)
        self._state = wanted.state
        self._last_outcomes = frozenset(wanted.last_outcomes)
        self._only_recurring = wanted.recurring
        self._executions = ExecutionReader(view)

    def matches(self, packed_job: bytes, job_row: bytes) -> bool:
        self.cost += 1
        return (
            (not self._needs_tail or self._tail_matches(packed_job, job_row))
            and (not self._names or self._profile_matches(job_row[rows.JOB_PROFILE]))
            and (not self._parent or self._parent_matches(packed_job))
            and (not self._only_recurring or self._recurs(packed_job, job_row))
            and (not self._state or self._state_matches(job_row))
            and (not self._last_outcomes or self._outcome_matches(job_row))
            and (not self._contents or self._charged(self._contents.job_matches(packed_job, job_row)))
        )

    def _recurs(self, packed_job: bytes, job_row: bytes) -> bool:
        self.cost += LOOKUP_COST
        return is_recurring(self._view, packed_job, job_row)

    def _state_matches(self, job_row: bytes) -> bool:
        if job_row[rows.JOB_STATE] == rows.JOB_FIRED:
            if self._state not in STATES_OF_STORED[rows.JOB_FIRED]:
                return False
            self.cost += DECODE_COST
        return derived_state(self._view, job_row) == self._state

    def _outcome_matches(self, job_row: bytes) -> bool:
        self.cost += DECODE_COST
        last = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
        return last > 0 and self._executions.status(last) in self._last_outcomes


class ExecutionMatcher(_Matcher):
    """Evaluates an ExecutionFilter.

    `jobs` has the ids of the jobs that the filter names, or is None if it names none. With `only_waiting`, only flows
    that are suspended in a wait match.
    """

    def __init__(
        self,
        view: View,
        wanted: execution_pb2.ExecutionFilter,
        *,
        needs_error: bool = False,
        only_waiting: bool = False,
    ) -> None:
        super().__init__(view, wanted)
        self._wanted, self._only_unresolved = wanted, wanted.unresolved
        self._only_waiting = only_waiting
        self._states = frozenset(wanted.states[:] or (_SUSPENDED if only_waiting else _STATES))
        self._has_state = np.array([status in self._states for status in range(max(_STATES) + 1)])
        self.jobs = {wanted.job_id} if wanted.job_id else None
        if wanted.job_name:
            self.jobs = jobs_of_name(view, wanted.namespace, wanted.job_name)
        self._packed_jobs = (b"",) if self.jobs is None else tuple(map(keys.pack_id, self.jobs))
        self._error_part = _folded(wanted.error_contains)
        self._needs_error = needs_error or bool(wanted.error_class or wanted.error_contains or wanted.failure_group)
        self.is_timed = wanted.HasField("since") or wanted.HasField("until")
        self.since_ms = _bound_ms(wanted.since)
        self.until_ms = _bound_ms(wanted.until) if wanted.HasField("until") else keys.MAX_MS

    @cached_property
    def _grouper(self) -> Grouper:
        return Grouper(self._view)

    def index_states(self) -> list[int] | None:
        """Returns the index states whose bitmaps in the execution index cover all matches.

        Returns None if an execution that succeeded without a failure can match, because the index does not list those.
        """
        if ExecutionState.SUCCEEDED in self._states and not self._needs_error:
            return None
        index_states = [one for one in execution_index.INDEX_STATES if one in self._states]
        if ExecutionState.DEAD_LETTER in self._states and not self._wanted.unresolved:
            index_states.append(execution_index.RESOLVED)
        return index_states

    def overlaps(self, earliest_ms: int, latest_ms: int) -> bool:
        return self.since_ms <= latest_ms and earliest_ms < self.until_ms

    def may_match(self, found: ExecutionBatch) -> Mask:
        """Returns whether each execution meets the conditions that array operations check cheaply."""
        self.cost += DECODE_COST + len(found) // 4
        may_match: Mask = self._has_state[found["status"]]
        if self.jobs is not None:
            may_match &= np.isin(found["job"], arrays.unpack(b"".join(self._packed_jobs)))
        if self._needs_error:
            may_match &= found.has_tail
        if self._names:
            profiles = arrays.distinct(of_each := found["profile"][may_match])
            matching = np.array([self._profile_matches(keys.pack_small_id(one)) for one in profiles.tolist()], np.bool_)
            may_match[may_match.nonzero()] = matching[profiles.searchsorted(of_each)]
        return may_match

    def candidates(self, found: ExecutionBatch) -> list[tuple[int, bytes]]:
        """Returns the (id, row) pairs of the executions that batched reads cannot rule out."""
        pairs = list(zip(found.ids.tolist(), found.rows(), strict=True))
        if not self._contents:
            return pairs
        self.cost += LOOKUP_COST * len(found)
        return self._contents.candidate_executions(pairs)

    def matches(self, execution: int, execution_row: bytes) -> bool:
        return (
            execution_row[rows.EXECUTION_STATUS] in self._states
            and execution_row.startswith(self._packed_jobs)
            and (not self._names or self._profile_matches(execution_row[rows.EXECUTION_PROFILE]))
            and self.candidate_matches(execution, execution_row)
        )

    def candidate_matches(self, execution: int, execution_row: bytes) -> bool:
        """Like `matches`, for an execution that has passed `may_match`."""
        self.cost += 1
        return (
            not (self._only_unresolved and execution_index.is_resolved(execution_row))
            and (not self.is_timed or self.since_ms <= execution_index.change_ms(execution_row) < self.until_ms)
            and (not self._parent or self._parent_matches(execution_row[rows.EXECUTION_JOB]))
            and (not self._needs_tail or self._job_matches(execution_row[rows.EXECUTION_JOB]))
            and (not self._only_waiting or self._is_waiting(execution, execution_row))
            and (not self._needs_error or self._error_matches(execution, execution_row))
            and (not self._contents or self._charged(self._contents.execution_matches(execution, execution_row)))
        )

    def _is_waiting(self, execution: int, execution_row: bytes) -> bool:
        self.cost += 2 * DECODE_COST
        return waiting_of(self._view, execution, execution_row) is not None

    def _job_matches(self, packed_job: bytes) -> bool:
        self.cost += LOOKUP_COST
        job_row = job_table.get_definition(self._view, packed_job)
        return job_row is not None and self._tail_matches(packed_job, job_row)

    def _error_matches(self, execution: int, execution_row: bytes) -> bool:
        if self._error_part:
            error = error_of(execution_row)
            self.cost += len(error) // (1_000 if error.isascii() else 20)
            if self._error_part not in _folded(error):
                return False
        error_class, group = self._wanted.error_class, self._wanted.failure_group
        if not error_class and not group:
            return True
        self.cost += FAILURE_COST
        failure = failure_of(self._view, execution, execution_row)
        return (
            failure is not None
            and (not error_class or f".{failure.error_class}".endswith(f".{error_class}"))
            and (not group or self._grouper.is_in(group, execution, execution_row, failure))
        )


def _folded(text: str) -> str:
    return text.lower() if text.isascii() else text.translate(_FOLDED)


def _without_slash_spaces(text: str) -> str:
    """Removes spaces around slashes. A step's title is "workflow / step", which users also type as "workflow/step"."""
    return text.replace(" /", "/").replace("/ ", "/")


def _bound_ms(bound: Timestamp) -> int:
    """Converts a filter's time to milliseconds. Rounds up, because stored times are whole milliseconds."""
    return min(max(bound.seconds * 1_000 - -bound.nanos // 1_000_000, 0), keys.MAX_MS)
