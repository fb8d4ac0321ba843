"""Checks named schedules: saves neither repeat nor lose a tick, and a removed schedule gets no further lease.

Nor does a date that a new one has replaced. A run is leased only in its schedule's present queue, and
no edit lets a schedule exceed the highest `max_runs` that it has had.

Every recurring timing that a client saves has the same ticks, so the expected ticks do not depend on when a save took
effect. A schedule is found through its payload.
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from raftsched.model import levels
from raftsched.model.limits import MISSED_AFTER_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2
from tests.sim.checks.final_checks import StateView
from tests.sim.checks.ledger import Ledger
from tests.sim.world.timeline import Violation

EVERY_MS = 2_000
# A node chooses the first tick of a new schedule by its own clock.
_CLOCK_ERROR_MS = 4_000


@dataclass(slots=True)
class Window:
    """The replicated times between which a call took effect."""

    asked_ms: float = math.inf
    confirmed_ms: float = math.inf


@dataclass(slots=True)
class Life:
    """A schedule from its first save to its removal. Its payloads are "KEY/VERSION"; a single date is its version."""

    key: str
    name: str
    recurs: bool
    # Whether it catches up on all ticks and allows overlaps, so that each must run.
    runs_all: bool
    created: Window
    removed: Window = field(default_factory=Window)
    # Whether its removal is confirmed, so that its retries have stopped.
    stops_retries: bool = False
    # The pause and the resume of each period in which it was paused.
    pauses: list[tuple[Window, Window]] = field(default_factory=list)
    # The single date that was saved last, once that save is confirmed.
    promised_ms: int = 0
    # The payloads of the dates whose replacement is confirmed.
    replaced: set[str] = field(default_factory=set)
    # The highest `max_runs` that was saved, or 0.
    most_runs: int = 0
    # Whether it catches up on all ticks without overlaps, so that only a punctual tick may be skipped.
    runs_in_turn: bool = False
    # The execution that was leased last, or 0.
    last_run: int = 0

    @property
    def is_paused(self) -> bool:
        return bool(self.pauses) and self.pauses[-1][1].asked_ms == math.inf

    def may_be_paused(self, time_ms: int) -> bool:
        """Whether a pause may have skipped this tick. That includes a tick that was overdue when the pause began."""
        return any(time_ms <= resume.confirmed_ms for _, resume in self.pauses)

    def has_surely_missed(self, time_ms: int) -> bool:
        return self.is_surely_paused(time_ms) and self.is_surely_paused(time_ms + MISSED_AFTER_MS)

    def is_surely_paused(self, time_ms: int) -> bool:
        return any(pause.confirmed_ms < time_ms < resume.asked_ms for pause, resume in self.pauses)


class ScheduleWatch:
    """Compares the calls of clients with the executions and skips that follow. Raises Violation."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.lives: dict[str, Life] = {}
        # Whether every lease so far is from level 9 on, where missed ticks wait their turn and removals are final.
        self.began_at_level_9 = True
        # The token of each execution's latest lease.
        self._tokens: dict[int, int] = {}

    def execution_changed(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        row = rows.ExecutionRow.unpack(execution_row)
        if row.status == ExecutionState.LEASED and self._tokens.get(execution) != row.token:
            self._tokens[execution] = row.token
            self.began_at_level_9 &= context.level >= levels.LEVEL_9
            if (life := self._life_of(self._ledger.history.payloads[execution])).stops_retries:
                raise Violation(f"execution {execution} is leased after the removal of {life.name} was confirmed")
            life.last_run = execution
            if self._ledger.history.payloads[execution] in life.replaced:
                raise Violation(f"execution {execution} is leased after {life.name} got a new date")
            job_row = job_table.get_existing(context.writer, execution_row[rows.EXECUTION_JOB])
            own, present = map(
                context.catalog.profile, (execution_row[rows.EXECUTION_PROFILE], job_row[rows.JOB_PROFILE])
            )
            if own.queue != present.queue:
                raise Violation(f"execution {execution} is leased in a queue that {life.name} has left")

    def check_finally(self, view: StateView, until_ms: int) -> str:
        """Accounts for every tick before `until_ms`, and returns a summary."""
        archive, payloads = self._ledger.archive, self._ledger.history.payloads
        ticks: defaultdict[str, list[int]] = defaultdict(list)
        runs = Counter[tuple[str, int]]()
        for execution, row in (archive.executions | view.executions()).items():
            life = self._life_of(payloads[execution])
            tick_ms = row.scheduled_for_ms if life.recurs else int(payloads[execution].partition("/")[2])
            ticks[life.key].append(tick_ms)
            runs[life.name if life.recurs else life.key, tick_ms] += 1
            if life.is_surely_paused(row.fired_ms) or (
                life.is_surely_paused(tick_ms) and not (life.runs_all or life.runs_in_turn)
            ):
                raise Violation(f"{life.name} ran for {tick_ms}, although it was paused")
            if life.stops_retries and row.status == ExecutionState.DEAD_LETTER and not row.replayed_as:
                raise Violation(f"{life.name} is removed, but execution {execution} is still its dead letter")
        for key, ran_ms in ticks.items():
            if 0 < (life := self.lives[key]).most_runs < len(ran_ms):
                raise Violation(f"{life.name} ran for {ran_ms}, although its max_runs was at most {life.most_runs}")
        if repeated := [run for run, count in runs.items() if count > 1]:
            raise Violation(f"ticks ran twice: {repeated}")
        of_jobs = {keys.unpack_id(key): value.decode() for key, value in view.table("payloads")} | archive.payloads
        for job, first_ms, skip in (*archive.skips, *view.skips()):
            if (life := self._life_of(of_jobs[job])).recurs:
                _check_skip(life, skip)
                ticks[life.key] += (skipped_ms := range(first_ms, skip.last_scheduled_for_ms + 1, EVERY_MS))
                must_wait = life.runs_in_turn and self.began_at_level_9 and any(map(life.has_surely_missed, skipped_ms))
                if must_wait and skip.reason == execution_pb2.SKIP_REASON_OVERLAP:
                    raise Violation(f"{life.name} has skipped a missed tick that had to wait its turn: {skip}")
        for life in self.lives.values():
            if not life.most_runs:
                _check_ticks(life, sorted(ticks[life.key]), until_ms)
        return f"{runs.total()} runs of {len(self.lives)} named schedules"

    def _life_of(self, payload: str) -> Life:
        return self.lives[payload.partition("/")[0]]


def _check_skip(life: Life, skip: rows.SkippedRow) -> None:
    excuses: dict[int, bool] = {
        execution_pb2.SKIP_REASON_OVERLAP: not life.runs_all,
        execution_pb2.SKIP_REASON_CATCH_UP: not (life.runs_all or life.runs_in_turn),
        execution_pb2.SKIP_REASON_PAUSED: life.may_be_paused(skip.last_scheduled_for_ms),
        execution_pb2.SKIP_REASON_CANCELLED: life.removed.asked_ms < math.inf,
    }
    if not excuses.get(skip.reason):
        raise Violation(f"{life.name} has lost a tick: {skip}")


def _check_ticks(life: Life, ticks_ms: list[int], until_ms: int) -> None:
    """`ticks_ms` has the ticks that ran or were recorded as skipped."""
    end_ms = min(until_ms, life.removed.asked_ms)
    if not life.recurs:
        is_undisturbed = not life.pauses and life.removed.asked_ms == math.inf
        if is_undisturbed and 0 < life.promised_ms < until_ms and life.promised_ms not in ticks_ms:
            raise Violation(f"{life.name} has not run for its date {life.promised_ms}")
        return
    # The ticks that are overdue at a pause are recorded only by its resume.
    due_ms = range(0, 0 if life.is_paused else int(end_ms), EVERY_MS)
    due_ms = due_ms[(int(life.created.confirmed_ms) + _CLOCK_ERROR_MS) // EVERY_MS + 1 :]
    known_ms = [*ticks_ms, *due_ms[:1], *due_ms[-1:]]
    if known_ms and ticks_ms != [*range(min(known_ms) // EVERY_MS * EVERY_MS, max(known_ms) + 1, EVERY_MS)]:
        raise Violation(f"{life.name} has lost, repeated or moved a tick: {ticks_ms}, of {life}")
