"""Sets all clocks ahead for a while, and then corrects them one node at a time, during the other faults.

The correction rewinds the replicated clock. The usual accounting assumes a monotonic clock, so these runs are checked
from the stored rows alone.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial

from raftsched.api.jobs.convert import create_jobs_command
from raftsched.model.limits import HOUR_MS, MINUTE_MS, YEAR_MS
from raftsched.model.schedule import ticks_after
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import Machine
from raftsched.state.rules.occurrences.calendars import cron_schedule
from raftsched.store import keys, rows
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import SKIP_REASON_CATCH_UP
from tests.sim.checks.final_checks import StateView
from tests.sim.checks.ledger import Ledger
from tests.sim.checks.witness import Witness
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

# With the smallest offset, a run lasts long enough to reach the ticks that it has already run early.
AHEAD_MS = (50_000, 50_000, 5 * MINUTE_MS, HOUR_MS, YEAR_MS)
# No backoff, session or jitter of a simulation is longer.
_LONGEST_SPAN_MS = MINUTE_MS
_POLICIES = (
    {},
    {"jitter_mode": job_pb2.JITTER_MODE_AROUND},
    {"catch_up": job_pb2.CATCH_UP_POLICY_NONE},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "catch_up_limit": 5},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "catch_up_limit": 20, "catch_up_interval": {"seconds": 2}},
)
_OWN = {"made-by": "corrections"}


class Corrections:
    """Sets the nodes' clocks `ahead_ms` ahead and back again, and checks the final state."""

    def __init__(
        self, nodes: Sequence[SimNode], timeline: Timeline, witness: Witness, ledger: Ledger, ahead_ms: int
    ) -> None:
        self._nodes = nodes
        self._timeline = timeline
        self._witness = witness
        self._ledger = ledger
        self._ahead_ms = witness.all_ahead_ms = ahead_ms
        self._epoch = 0
        witness.on_new_entry = self._applied

    def plan(self, rng: random.Random, fault_s: float) -> None:
        """Schedules the clock changes.

        An offset of a year applies from the start, because catching up after such a jump would take the whole run.
        """
        jumps = self._ahead_ms < YEAR_MS and rng.random() < 0.7
        wrong_s, right_s = rng.uniform(0.1, 0.3) * fault_s, rng.uniform(0.4, 0.55) * fault_s
        for at_s in (wrong_s - 1, right_s - 5, right_s + 15):
            self._timeline.after(int(max(0, at_s) * SECOND_US), partial(self._add_series, rng))
        for node in self._nodes:
            node.clock.offset_ms = 0 if jumps else self._ahead_ms
            for at_s, offset_ms in ((wrong_s, self._ahead_ms), (right_s, 0)):
                self._timeline.after(int((at_s + rng.uniform(0, 4)) * SECOND_US), partial(self._set, node, offset_ms))

    def _add_series(self, rng: random.Random) -> None:
        """Adds two jobs that tick often, because the clients create too few of them."""
        jobs = [
            job_pb2.Job(
                handler="quick",
                payload=b"series",
                labels=_OWN,
                overlap=rng.choice(job_pb2.OverlapPolicy.values()),
                jitter={"seconds": 1},
                **schedule,
                **rng.choice(_POLICIES),
            )
            for schedule in ({"cron": {"expression": "*/4 * * * * *"}}, {"interval": {"every": {"seconds": 5}}})
        ]
        for engine in [node.live.engine for node in self._nodes if node.is_responsive and node.leads]:
            command = create_jobs_command(
                jobs, f"series {self._timeline.now_us}", engine.clock.wall_ms(), batch=True, level=engine.machine.level
            )
            engine.submit(command, len(jobs), lambda _result: None)

    def _set(self, node: SimNode, offset_ms: int) -> None:
        node.clock.offset_ms = offset_ms
        self._timeline.note("clock is set", node.number, offset_ms)

    def _applied(self, machine: Machine, _entry: bytes) -> None:
        if machine.rewind.epoch > self._epoch:
            self._epoch = machine.rewind.epoch
            self._witness.limits.rewound(machine.rewind.by_ms)
            # Workers have recorded the expiry times of dedup keys by the wrong clock.
            self._ledger.keys.done.clear()

    def check(self, view: StateView) -> str:
        """Raises Violation if a tick ran twice or was lost, or if a timer still uses the wrong time.

        Returns a summary.
        """
        now_ms, rewind = view.machine.now_ms, view.machine.rewind
        if rewind.phase or now_ms > self._timeline.true_ms + _LONGEST_SPAN_MS:
            raise Violation(f"the replicated clock has not followed the correction: {rewind}")
        executions = view.executions()
        waits_ms = [row.expiry_ms for row in view.machine.sessions.values()]
        waits_ms += [row.changed_ms for row in executions.values() if row.status == ExecutionState.FAILED]
        if max(waits_ms, default=0) > now_ms + _LONGEST_SPAN_MS:
            raise Violation(f"a session or a backoff ends in {max(waits_ms) - now_ms} ms")
        archive = self._witness.archive
        # A tick may run again if retention had removed its execution before the rewind.
        kept = {number: row for number, row in archive.executions.items() if number > rewind.last_execution}
        ran = Counter((row.job, row.scheduled_for_ms) for row in (executions | kept).values() if not row.cause)
        if twice := [tick for tick, count in ran.items() if count > 1]:
            raise Violation(f"ticks ran twice: {twice[:5]}")
        had = {*ran, *view.waiting(), *((row.job, row.scheduled_for_ms) for row in archive.executions.values())}
        ranges: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        for job, first_ms, row in archive.skips:
            ranges[job].append((first_ms, row.last_scheduled_for_ms))
        checked = 0
        for job, job_row in view.jobs().items():
            if not job_row.schedule or job_row.state not in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS):
                continue
            skipped = ranges[job] + [(first_ms, last_ms) for first_ms, last_ms, _, _ in view.skipped(job)]
            # Ticks that waited in an overlap queue may be skipped after the rewind, for other reasons.
            passed_ms = [last_ms for _, last_ms, _, reason in view.skipped(job) if reason == SKIP_REASON_CATCH_UP]
            if max(passed_ms, default=0) > now_ms + _LONGEST_SPAN_MS:
                raise Violation(f"job {job} has skipped ticks that are still to come")
            for tick_ms in _passed_ticks(view, job, job_row):
                checked += 1
                if (job, tick_ms) not in had and not any(first <= tick_ms <= last for first, last in skipped):
                    raise Violation(f"job {job} has lost the tick {tick_ms}: {job_row}, {rewind}")
        return f"{rewind.epoch} rewinds by {rewind.by_ms} ms, {checked} ticks accounted for since"


def _passed_ticks(view: StateView, job: int, job_row: rows.JobRow) -> Sequence[int]:
    """Returns the ticks between the rewind and the job's next tick."""
    context = view.machine._context
    schedule = context.catalog.schedule(keys.pack_small_id(job_row.schedule)).message
    since = context.writer.get(context.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_SCHEDULED_SINCE))
    began_ms = max(job_row.created_ms, keys.unpack_id(since) if since else 0)
    if began_ms > context.now_ms + _LONGEST_SPAN_MS:
        raise Violation(f"job {job} still begins in the future")
    if schedule.calendars:
        # Calendars change during the run.
        return ()
    if schedule.every_ms:
        has_ticked = any(row.job == job and not row.cause for row in view.executions().values())
        if job_row.labels != _OWN and (since or not has_ticked):
            # The client may have chosen the start by the wrong clock, and a rewind does not move an explicit start.
            return ()
        # An interval may start a little after its registration.
        after_ms = max(context.rewind.to_ms, began_ms + 15_000)
        return range(job_row.scheduled_for_ms - schedule.every_ms, after_ms, -schedule.every_ms)
    cron, _ = cron_schedule(schedule, view.machine.find_calendar)
    return ticks_after(cron, max(context.rewind.to_ms, began_ms), count=1_000, until_ms=job_row.scheduled_for_ms - 1)
