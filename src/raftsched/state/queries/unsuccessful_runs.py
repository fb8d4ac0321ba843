"""Decides which of a job's unsuccessful runs still count against it. Job lists and the health report share this.

A failed or cancelled run counts until a success *makes up* for it. No row records a job's last success, so the job's
history is read from its newest execution back. Only a success that was found makes up for a run: a bound that is
reached never does.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import NamedTuple

from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.backfills import list_backfills
from raftsched.state.queries.pages import Page
from raftsched.state.queries.search.executions import by_index, chain
from raftsched.state.queries.search.progress import Found, take
from raftsched.store import rows
from raftsched.store.environment import View
from raftsched.store.executions.index import change_ms, is_resolved
from raftsched.store.records import tombstones
from raftsched.v1.execution_pb2 import EXECUTION_CAUSE_BACKFILL, EXECUTION_CAUSE_REPLAY, ExecutionFilter

# The most executions of one job that are read from its history.
MAX_LINKS = 1_000
# The work, in roughly microseconds, of one job's search in the execution index.
MAX_SEARCH_WORK = 2_000
_CANCELLED = "EXECUTION_STATE_CANCELLED"
_UNFINISHED_OR_DEAD = [
    f"EXECUTION_STATE_{state}" for state in ("PENDING", "LEASED", "RUNNING", "SNOOZED", "FAILED", "DEAD_LETTER")
]


class Judgement(NamedTuple):
    """`run` is the run that counts against a job. If `is_unknown`, none was found, but the search stopped early."""

    run: Found | None = None
    is_unknown: bool = False


class History:
    """Reads a job's executions once, newest first, and remembers what the successes among them make up for.

    A replay or a backfill *repeats* an earlier tick, so its success makes up only for runs up to that tick. Any other
    success makes up for the failures before its end, and for all earlier cancels.
    """

    def __init__(self, view: View, job: int, newest: int) -> None:
        self._view, self._job, self._links = view, job, chain(view, job, newest)
        # The newest execution that has not been read, or 0 at the end of the history; and the number that were read.
        self.unread, self.links_read = newest, 0
        # Of the successes that were read: the latest tick of all, that of the repeats, and the others' latest end.
        self.succeeded_tick_ms = self._repeated_tick_ms = self.success_end_ms = -1
        self._has_removed_success = False

    @property
    def has_succeeded(self) -> bool:
        """Whether a success was read that is known to be no repeat."""
        return self.success_end_ms >= 0 or (self._has_removed_success and self._backfilled_ms < 0)

    def read(self, *, after: int = 0, past_success: bool = False) -> Iterator[Found]:
        """Yields the further executions that have not succeeded, with ids above `after`, within MAX_LINKS."""
        while self.unread > after and self.links_read < MAX_LINKS and (past_success or not self.has_succeeded):
            execution, execution_row, self.unread = next(self._links)
            self.links_read += 1
            if execution_row is None:
                # Retention removes cancelled runs too. Only a success leaves a tombstone.
                self._has_removed_success |= tombstones.find(self._view, tombstones.EXECUTION, execution) is not None
            elif execution_row[rows.EXECUTION_STATUS] != ExecutionState.SUCCEEDED:
                yield execution, execution_row
            else:
                self.succeeded_tick_ms = max(self.succeeded_tick_ms, _tick_ms(execution_row))
                if is_repeat(execution_row):
                    self._repeated_tick_ms = max(self._repeated_tick_ms, _tick_ms(execution_row))
                else:
                    self.success_end_ms = max(self.success_end_ms, change_ms(execution_row))

    def counts(self, execution_row: bytes) -> bool:
        """Whether the execution has failed or was cancelled, and none of the successes read so far makes up for it."""
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.CANCELLED:
            if is_repeat(execution_row) or self.success_end_ms >= 0:
                return False
        elif not has_failed(execution_row) or change_ms(execution_row) <= self.success_end_ms:
            return False
        # A tombstone has no tick, so it may be that of a backfill that has run since.
        if self._has_removed_success and change_ms(execution_row) > self._backfilled_ms:
            return False
        return _tick_ms(execution_row) > self._repeated_tick_ms

    def has_recovered_from(self, failed: Found) -> bool:
        """Whether a later execution makes up for this one. Ask about a job's executions from newest to oldest."""
        execution, execution_row = failed
        for past_success in (False, True):
            for _ in self.read(after=execution, past_success=past_success):
                pass
            if not self.counts(execution_row):
                return True
        return False

    @cached_property
    def _backfilled_ms(self) -> int:
        """A time up to which the job's newest backfill was at work, or -1 if it has had none."""
        newest = (one.row for one in list_backfills(self._view, [self._job], before=None, limit=1).items)
        return max((max(row.next_ms, row.created_ms + row.fired * row.interval_ms) for row in newest), default=-1)


def unsuccessful_run(view: View, job: int, newest: int, *, may_overlap: bool) -> Judgement:
    """Finds the newest run that counts against the job. `newest` is the job's newest execution.

    The failure of a repeat does not count if a later tick has succeeded.
    """
    history, repeats = History(view, job, newest), list[Found]()

    def judged(executions: Iterator[Found]) -> Found | None:
        for found in executions:
            if history.counts(found[1]):
                if not is_repeat(found[1]):
                    return found
                repeats.append(found)
        return None

    run, is_unknown = judged(history.read()), False
    if run is None and history.unread and not history.has_succeeded:
        # The history is too long. Of the older runs, only those that are still open for retry or replay are named,
        # because a success that was not read has probably made up for the others.
        older = _search(view, job, history.unread, ExecutionFilter(states=[*_UNFINISHED_OR_DEAD, _CANCELLED]))
        run = judged(one for one in older.items if not is_resolved(one[1]) and not is_cancelled(one[1]))
        is_unknown = older.next is not None or any(history.counts(execution_row) for _, execution_row in older.items)
    elif run is None and history.unread and may_overlap and history.success_end_ms >= 0:
        # An older run may have failed after the success. The history is read only as far as the index allows that.
        wanted = ExecutionFilter(states=_UNFINISHED_OR_DEAD)
        wanted.since.FromMilliseconds(history.success_end_ms + 1)
        older = _search(view, job, history.unread, wanted)
        if older.items or older.next is not None:
            run = judged(history.read(after=0 if older.next is not None else older.items[-1][0] - 1, past_success=True))
            run = run or judged(one for one in older.items if one[0] <= history.unread)
    least_tick_ms = max(history.succeeded_tick_ms, _tick_ms(run[1]) if run else -1)
    run = next((one for one in repeats if _tick_ms(one[1]) >= least_tick_ms), run)
    return Judgement(run, is_unknown and run is None)


def _search(view: View, job: int, newest: int, wanted: ExecutionFilter) -> Page[Found, int]:
    """Finds the job's executions from `newest` down in the execution index, without reading any success."""
    wanted.job_id = job
    return take(by_index(view, wanted, newest), limit=MAX_LINKS, max_cost=MAX_SEARCH_WORK)


def has_failed(execution_row: bytes) -> bool:
    return is_dead(execution_row) or any(execution_row[rows.EXECUTION_FAILURES])


def is_dead(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER


def is_cancelled(execution_row: bytes) -> bool:
    return execution_row[rows.EXECUTION_STATUS] == ExecutionState.CANCELLED


def is_repeat(execution_row: bytes) -> bool:
    return rows.cause_of(execution_row) in (EXECUTION_CAUSE_REPLAY, EXECUTION_CAUSE_BACKFILL)


def _tick_ms(execution_row: bytes) -> int:
    return rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
