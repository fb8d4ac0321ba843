"""Keeps retention from deleting a successful execution whose result a downstream job may still read.

A handler can read the results of its upstreams. A result is therefore needed while the downstream's instance (its
occurrence for the same tick) waits, runs, or can be revived by replaying a dead letter.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from raftsched.model.limits import MINUTE_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import (
    EDGES_RECURRING,
    WAIT_RECURRING,
    Ended,
    Instance,
    InstanceState,
    Outcome,
    upstreams_of,
)
from raftsched.store.jobs.retired_replays import takes_replays

# The most rows that one retention slice reads to find out whether failed upstreams can still be replayed. Beyond this
# bound a result is assumed to be needed, and is examined again later.
_MAX_ROWS = 20_000
_SUCCEEDED = int(ExecutionState.SUCCEEDED)

# One run of a job: (packed job id, packed tick or NO_INSTANCE for a one-off, execution id). The id is the one that a
# downstream has stored with this run's outcome. It is 0 if that outcome has no execution, or if the search starts at
# this run.
_Run = tuple[bytes, bytes, int]


class Obstacle(NamedTuple):
    """Says when retention should examine a needed result again.

    That is when one of `runs` changes, each a (packed job id, packed tick). Without runs, it is after `retry_ms`.
    """

    runs: tuple[tuple[bytes, bytes], ...] = ()
    retry_ms: int = 0


# For a run whose outcome is still in the dependency work queue. That queue advances with every log entry, so retention
# examines the result again in its next slice.
_NOTIFYING = Obstacle(retry_ms=1)


def has_open_replay(context: ApplyContext, packed_job: bytes, instance_ms: int) -> bool:
    """Whether a replay for this tick of the job is unfinished, or is a dead letter that can be replayed again.

    Checks every execution of the tick that the job's own schedule did not fire, so also those of triggers, backfills
    and upstreams. Finds replays even after retention has deleted the original dead letter.
    """
    indexed = with_prefix(context.writer, context.tables.extras, keys.extra_out_of_order(packed_job, instance_ms, b""))
    found = context.executions.get_many([key[-keys.ID_BYTES :] for key, _ in indexed])
    return not all(is_finished(execution_row) for _, execution_row in found)


class ResultReaders:
    """Decides for one retention slice which results are still needed.

    The slice checks at most `limit` downstreams. An incomplete search stores its position, and the next slice resumes
    it.
    """

    def __init__(self, context: ApplyContext, limit: int) -> None:
        self._context = context
        self._downstreams_left, self._rows_left = max(1, limit), _MAX_ROWS
        self._has_edges = context.graph.has_edges
        self._needed: dict[bytes, bool] = {}
        self._open: dict[_Run, Obstacle | None] = {}
        # Whether the slice has reached `limit` before it checked all downstreams of an execution. The next slice must
        # then check the same execution again.
        self.is_spent = False
        # The reason why the latest search found a result to be needed.
        self.obstacle = _NOTIFYING

    def need(self, execution_key: bytes, execution_row: bytes) -> bool:
        """Whether a downstream may still read this execution's result. Also true if a bound stopped the search."""
        if not self._has_edges or execution_row[rows.EXECUTION_STATUS] != _SUCCEEDED:
            return False
        if execution_key not in self._needed:
            self.obstacle = _NOTIFYING
            jobs = self._with_successors(execution_row[rows.EXECUTION_JOB])
            self._needed[execution_key] = any(self._search(job, execution_key, execution_row) for job in jobs)
        return self._needed[execution_key]

    def _with_successors(self, packed_job: bytes) -> Iterator[bytes]:
        """Yields the job, the job that has replaced it, and so on.

        The downstreams of all these may read the job's results.
        """
        while packed_job:
            yield packed_job
            packed_job = retirement_flags.successor_of(self._context.writer, packed_job)

    def _search(self, packed_job: bytes, execution_key: bytes, execution_row: bytes) -> bool:
        writer, tables = self._context.writer, self._context.tables
        place = keys.extra(packed_job, keys.EXTRA_READERS) + execution_key
        edge_kind = writer.get(tables.edges, keys.edges_of(packed_job))
        if (first := writer.get(tables.extras, place)) is not None:
            writer.delete(tables.extras, place)
        if edge_kind is None:
            is_replaced = bool(retirement_flags.successor_of(writer, packed_job))
            return is_replaced and self._context.graph.is_end_pending(
                packed_job, execution_row[rows.EXECUTION_SCHEDULED_FOR]
            )
        instance = execution_row[rows.EXECUTION_SCHEDULED_FOR] if edge_kind == EDGES_RECURRING else keys.NO_INSTANCE
        if self._context.graph.is_end_pending(packed_job, instance):
            return True
        for downstream in self._downstreams(packed_job, first or keys.pack_id(1)):
            if not self._downstreams_left:
                writer.put(tables.extras, place, downstream)
                self.is_spent, self.obstacle = True, Obstacle()
                return True
            self._downstreams_left -= 1
            outcome = writer.get(tables.waits, downstream + instance + packed_job)
            is_counted = outcome is not None and Outcome.unpack(outcome).execution == keys.unpack_id(execution_key)
            if is_counted and (obstacle := self._why_open((downstream, instance, 0))):
                self.obstacle = obstacle
                return True
        return False

    def _downstreams(self, packed_job: bytes, first: bytes) -> Iterator[bytes]:
        cursor = self._context.writer.cursor(self._context.tables.edges)
        return (edge[keys.ID_BYTES :] for edge in keys_with_prefix(cursor, packed_job, keys.edge(packed_job, first)))

    def _why_open(self, run: _Run) -> Obstacle | None:
        """Returns None unless the run is *open*, which means that it may still make an attempt.

        A run whose dependency rule is unmet counts as open for as long as one of its unsuccessful upstream runs is
        open.
        """
        if run not in self._open:
            self._open[run] = self._search_causes(run)
        return self._open[run]

    def _search_causes(self, run: _Run) -> Obstacle | None:
        downstream, its_instance, _ = run
        seen, waiting = {run}, [run]
        while waiting:
            if self._rows_left <= 0:
                return Obstacle(retry_ms=MINUTE_MS)
            packed_job, instance, execution = waiting.pop()
            if (causes := self._causes(packed_job, instance, execution)) is None:
                if self._context.graph.is_end_pending(packed_job, instance):
                    return _NOTIFYING
                return Obstacle(((downstream, its_instance), (packed_job, instance)))
            waiting += [cause for cause in causes if cause not in seen]
            seen.update(causes)
        return None

    def _causes(self, packed_job: bytes, instance: bytes, execution: int) -> list[_Run] | None:
        """Returns None if the run itself is open. Otherwise returns the upstream runs whose success could revive it."""
        writer, tables = self._context.writer, self._context.tables
        job_row = job_table.get(writer, packed_job)
        if job_row is None or not takes_replays(writer, self._context.level, packed_job, job_row):
            return []
        if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
            return None if self._has_unfinished(packed_job, instance, execution) else []
        if self._context.graph.is_end_pending(packed_job, instance):
            return None
        if (wait := writer.get(tables.waits, packed_job)) is not None:
            if wait[WAIT_RECURRING] and instance == keys.NO_INSTANCE:
                # The result is that of a one-off upstream, which every future instance of this recurring job may read.
                return None
            known = writer.get(tables.waits, packed_job + instance)
            state = Instance.unpack(known).state if known is not None else InstanceState.FIRED
            if state in (InstanceState.OPEN, InstanceState.QUEUED):
                return None
            if state == InstanceState.UNMET:
                return list(self._unsuccessful(packed_job, instance, wait))
        return None if self._has_unfinished(packed_job, instance, execution) else []

    def _unsuccessful(self, packed_job: bytes, instance: bytes, wait: bytes) -> Iterator[_Run]:
        for upstream in upstreams_of(wait):
            self._rows_left -= 1
            for at in dict.fromkeys((instance, keys.NO_INSTANCE)):
                value = self._context.writer.get(self._context.tables.waits, packed_job + at + upstream)
                outcome = Outcome.unpack(value) if value is not None else None
                # Yields the upstreams that have not succeeded, and also those whose success has not reached all
                # downstreams yet. A one-off upstream's successful replay replaces its stored failure at once, but the
                # instances that this failure made UNMET are revived in batches, possibly in later log entries. This
                # instance may still be waiting for that.
                if outcome and (outcome.ended != Ended.SUCCEEDED or self._context.graph.is_end_pending(upstream, at)):
                    yield upstream, at, outcome.execution

    def _has_unfinished(self, packed_job: bytes, instance: bytes, execution: int) -> bool:
        """Whether the run has an execution that is unfinished or can be replayed.

        Checks `execution`, and the job's executions that upstreams, replays, triggers and backfills have started: those
        for the run's tick or, for a one-off, all of them. Also true if there are too many to read.
        """
        prefix = keys.extra(packed_job, keys.EXTRA_OUT_OF_ORDER) + (b"" if instance == keys.NO_INSTANCE else instance)
        indexed = list(islice(with_prefix(self._context.writer, self._context.tables.extras, prefix), _MAX_ROWS))
        self._rows_left -= max(0, len(indexed) - 1)
        wanted = [key[-keys.ID_BYTES :] for key, _ in indexed] + [keys.pack_id(execution)]
        found = self._context.executions.get_many(wanted)
        return len(indexed) == _MAX_ROWS or not all(is_finished(execution_row) for _, execution_row in found)
