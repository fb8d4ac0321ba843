"""Stops all nodes for minutes to years, during the other faults, and changes cron jobs as soon as a leader is back.

The usual accounting lists every tick, and an outage has millions. These runs therefore have no clients. They have their
own jobs, whose ticks are evenly spaced, and are checked by arithmetic.
"""

import random
from collections import defaultdict
from collections.abc import Sequence

from raftsched.api.jobs.convert import create_jobs_command
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS, YEAR_MS
from raftsched.store import keys, rows
from raftsched.v1 import job_pb2
from tests.sim.checks.final_checks import StateView
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline, Violation

_LENGTHS_MS = (20 * MINUTE_MS, 5 * HOUR_MS, 30 * DAY_MS, 30 * DAY_MS, 3 * YEAR_MS)
# By the milliseconds between their ticks.
_EXPRESSIONS = {2_000: "*/2 * * * * *", 15_000: "*/15 * * * * *", HOUR_MS: "0 * * * *"}
_POLICIES = (
    {},
    {"jitter": {"seconds": 1}, "jitter_mode": job_pb2.JITTER_MODE_AROUND},
    {"jitter": {"seconds": 20}},
    {"catch_up": job_pb2.CATCH_UP_POLICY_NONE},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "catch_up_limit": 7},
    {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "catch_up_window": {"seconds": 20}},
)


class Outages:
    """Causes outages during the first `fault_s` seconds, and checks the final state."""

    def __init__(self, nodes: Sequence[SimNode], timeline: Timeline, rng: random.Random, fault_s: float) -> None:
        self._nodes, self._timeline, self._rng, self._fault_s = nodes, timeline, rng, fault_s
        self._outages = 0
        timeline.after(0, self._change_jobs)

    def _change_jobs(self) -> None:
        rng, timeline = self._rng, self._timeline
        if timeline.now_s >= self._fault_s:
            return
        engine = next((node.live.engine for node in self._nodes if node.is_responsive and node.leads), None)
        if engine is None:
            timeline.after(2 * MILLISECOND_US, self._change_jobs)
            return
        known = engine.machine.counters.jobs
        jobs = [self._any_job() for _ in range(2 if known else 6)]
        commands = [
            create_jobs_command(
                jobs, f"series {timeline.now_us}", engine.clock.wall_ms(), batch=True, level=engine.machine.level
            )
        ]
        for job in range(1, known + 1):
            if kind := rng.choice(("cancel_job", "pause_job", "resume_job", "resume_job", None)):
                commands.append(command_pb2.Command(**{kind: {"job": job}}))
        for command in commands:
            engine.submit(command, 1, lambda _result: None)
        # The next outage may begin before the leader has jumped over this one.
        timeline.after(int(rng.uniform(0, rng.choice((0.05, 10))) * SECOND_US), self._stop_all)

    def _any_job(self) -> job_pb2.Job:
        rng = self._rng
        every_ms = rng.choice(list(_EXPRESSIONS))
        return job_pb2.Job(
            handler="quick",
            payload=b"series",
            labels={"every": str(every_ms)},
            cron={"expression": _EXPRESSIONS[every_ms], "time_zone": rng.choice(("UTC", "Europe/Berlin"))},
            overlap=rng.choice((job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_ALLOW)),
            **rng.choice(_POLICIES),
        )

    def _stop_all(self) -> None:
        if self._timeline.now_s >= self._fault_s:
            return
        up = [node for node in self._nodes if node.is_up]
        for node in up:
            node.crash(loses_power=True)
        length_ms = self._rng.choice(_LENGTHS_MS)
        self._timeline.note("outage", 0, length_ms)
        self._timeline.wall_start_ms += length_ms
        self._outages += 1
        for node in up:
            if not node.disk.is_full:
                node.start()
        self._change_jobs()

    def check(self, view: StateView) -> str:
        """Raises Violation unless each tick either ran or is counted in one skipped range. Returns a summary."""
        # By job: the first tick, the last tick and the count of each run and each skipped range.
        records: defaultdict[int, list[tuple[int, int, int]]] = defaultdict(list)
        for run in view.executions().values():
            records[run.job].append((run.scheduled_for_ms, run.scheduled_for_ms, 1))
        for job, first_ms, skip in view.skips():
            records[job].append((first_ms, skip.last_scheduled_for_ms, skip.count))
        ticks = 0
        for job, row in view.jobs().items():
            every_ms = int(row.labels["every"])
            next_ms = start_ms = (row.created_ms // every_ms + 1) * every_ms
            for first_ms, last_ms, count in sorted(records[job]):
                if first_ms != next_ms or count != (last_ms - first_ms) // every_ms + 1:
                    raise Violation(f"job {job} has a wrong record of its ticks from {next_ms}: {sorted(records[job])}")
                next_ms += count * every_ms
                ticks += count
            end_ms = row.scheduled_for_ms
            if row.state == rows.JOB_CANCELLED:
                jitter_ms = view.machine._context.catalog.profile(keys.pack_small_id(row.profile)).jitter_of(job)
                end_ms = max(start_ms, ((row.cancelled_ms - jitter_ms) // every_ms + 1) * every_ms)
            if next_ms != end_ms:
                raise Violation(f"job {job} has a record of its ticks before {next_ms}, not {end_ms}: {row}")
        return f"{self._outages} outages, {ticks} ticks accounted for"
