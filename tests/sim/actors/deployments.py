"""Simulated replicas of one application that concurrently apply changing versions of it, and their final check.

The replicas also pause, trigger and cancel its workflows. The usual accounting assumes one job per payload, which a
replacement breaks, so seeds with deployments use these clients and checks instead.
"""

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress

from raftsched.model import levels
from raftsched.model.errors import (
    ExecutionNotFound,
    IdempotencyConflict,
    IllegalTransition,
    JobNotFound,
    JobStateForbids,
    OverlapRefused,
    UnknownName,
    WorkflowNotFound,
)
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys
from raftsched.v1 import apply_pb2, execution_pb2, job_pb2, workflow_pb2
from tests.sim.actors.client import REPEATS_WITHIN_MS, NoResponse, SimClient
from tests.sim.checks.final_checks import StateView
from tests.sim.checks.ledger import Ledger
from tests.sim.world.timeline import Violation
from tests.unit.state.support.applications import EVERY_MS, drawn_application, job

_LIVE = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED)
_ACTIONS = ("Pause", "Resume", "Resume", "Trigger", "Trigger", "Cancel", "Delete")


class Deployer(SimClient):
    """Applies the application and acts on its workflows.

    It never acts on "steady", pauses "held" permanently, and takes random actions on "wild".
    """

    # The last deployment, and the job of this client's send for next year.
    _deployed: apply_pb2.ApplyRequest | None = None
    _renewal = 0

    async def _run(self) -> None:
        choices = (
            self._deploy,
            self._deploy,
            self._deploy,
            self._operate,
            self._operate,
            self._pause_permanently,
            self._cancel_by_name,
            self._deploy_other,
        )
        while self.is_open:
            await asyncio.sleep(self._rng.uniform(0.1, 3.0))
            try:
                await self._rng.choice(choices)()
                await self._declare_tasks()
                await self._rng.choice((self._roll_back, self._replay, self._send_renewal))()
            except (NoResponse, UnknownName, WorkflowNotFound, IdempotencyConflict) as error:
                self._ledger.count(type(error).__name__)
        self.has_ended = True

    async def _deploy(self) -> None:
        self._deployed = self._with_request_id(drawn_application(self._rng))
        response = await self._call("Apply", self._deployed)
        for result in response.results:
            self._record_confirmation(
                response.index, apply_pb2.EnsureOutcome.Name(result.outcome).removeprefix("ENSURE_OUTCOME_")
            )
            if result.name == "foreign":
                raise Violation("an application has pruned the job of another")

    async def _roll_back(self) -> None:
        """Repeats the last deployment with its id, after those of the other replicas. It takes effect, or conflicts."""
        if self._deployed is not None:
            for result in (await self._call("Apply", self._deployed)).results:
                if result.outcome == apply_pb2.ENSURE_OUTCOME_UNCHANGED and result.differences:
                    raise Violation(f"a rollback has left {result.name} as it was, and reports no conflict")

    async def _replay(self) -> None:
        """Replays a dead letter of "steady", which only deployments cancel."""
        has_level = self._has_level(levels.REPLAYS_AFTER_RETIREMENT)
        listed = (await self._call("dead_letters", execution_pb2.ListDeadLettersRequest())).dead_letters
        engines = [node.live for node in self._nodes if node.is_up]
        payloads = {
            keys.unpack_id(key): value
            for engine in engines[:1]
            for key, value in StateView(engine.machine, engine.store).table("payloads")
        }
        dead = [one for one in listed if payloads.get(one.execution.job_id) == b"steady.broken"]
        if dead and has_level:
            execution = dead[0].execution.id
            try:
                await self._call("replay", execution_pb2.ReplayDeadLettersRequest(execution_ids=[execution]))
            except IllegalTransition as error:
                max_age_ms = self._ledger.archive.settings.dead_letter_max_age_ms
                is_old = 0 < max_age_ms <= self._cluster_ms() - dead[0].dead_time.ToMilliseconds()
                if not (is_old and "was discarded" in error.message):
                    raise Violation(f"a deployment has stranded the dead letter {execution}") from error
                self._ledger.count("replays after the age limit")
                return
            except ExecutionNotFound:
                # Another replica has replayed it, and retention has removed it since.
                return
            self._ledger.count("replays")

    async def _send_renewal(self) -> None:
        """Repeats one send for next year, also after the age at which request ids expire."""
        if self._has_level(levels.REQUEST_IDS_FROM_DUE_TIME):
            renewal = job(f"renewal {self.number}", delay={"seconds": 365 * 86_400})
            request = job_pb2.CreateJobRequest(job=renewal, request_id=f"renewal-{self.number}")
            first, self._renewal = self._renewal, (await self._call("create", request)).job.id
            if first not in (0, self._renewal):
                raise Violation(f"one request id has created the jobs {first} and {self._renewal}")

    def _has_level(self, level: int) -> bool:
        return any(node.is_up and node.live.machine.level >= level for node in self._nodes)

    async def _deploy_other(self) -> None:
        foreign = job("foreign", name="foreign", cron={"expression": "*/5 * * * * *"})
        await self._call("Apply", apply_pb2.ApplyRequest(application="other", jobs=[foreign], prune=True))

    async def _declare_tasks(self) -> None:
        """Declares a random version for a worker's session, or as a script. Every version has the schedule "task"."""
        sessions = {0, *(session for node in self._nodes if node.is_up for session in node.live.machine.sessions)}
        request = apply_pb2.SyncSchedulesRequest(session=self._rng.choice(sorted(sessions)), tasks={"application": "a"})
        for name in ("task", "optional task")[: self._rng.randint(1, 2)]:
            cron = {"expression": self._rng.choice(("*/5 * * * * *", "0-55/5 * * * * *"))}
            request.tasks.jobs.append(job(name, name=name, cron=cron, priority=self._rng.randint(0, 1)))
        report = apply_pb2.ReportSchedulesRequest(session=request.session, jobs=request.tasks.jobs)
        await self._call("ReportSchedules", report)
        response = await self._call("SyncSchedules", request)
        if response.results:
            self._record_confirmation(response.index, "task schedules")

    async def _cancel_by_name(self) -> None:
        """Repeats a cancel by name after the name has passed to a new job. The repeat must not cancel the new job."""
        passing = job("passing", name="passing", cron={"expression": "0 0 29 2 *"})
        cancel = self._with_request_id(job_pb2.CancelJobRequest(name=job_pb2.JobName(name="passing")))
        began_ms, cancelled = self._cluster_ms(), set()
        for _ in range(2):
            await self._call("Apply", apply_pb2.ApplyRequest(jobs=[passing]))
            # Retention may have removed the cancelled job.
            with suppress(JobNotFound):
                cancelled.add((await self._call("cancel", cancel)).job.id)
        if cancel.request_id and len(cancelled) > 1 and self._cluster_ms() - began_ms < REPEATS_WITHIN_MS:
            raise Violation(f"one request has cancelled the jobs {sorted(cancelled)}")

    async def _pause_permanently(self) -> None:
        if "held" not in self._ledger.calls:
            await self._act("Pause", "held")
            self._ledger.count("held")

    async def _operate(self) -> None:
        try:
            await self._act(self._rng.choice(_ACTIONS), "wild")
        except (JobStateForbids, OverlapRefused):
            self._ledger.count("actions refused")

    async def _act(self, action: str, name: str) -> None:
        request = getattr(workflow_pb2, f"{action}WorkflowRequest")(name=job_pb2.JobName(name=name))
        self._record_confirmation((await self._call(f"{action}Workflow", self._with_request_id(request))).index, action)


def check_deployments(ledger: Ledger, view: StateView, until_ms: int) -> str:
    """Checks each name across all jobs that have had it. Returns a summary, or raises Violation."""
    archive = ledger.archive
    jobs = view.jobs()
    payloads = {keys.unpack_id(key): value.decode() for key, value in view.table("payloads")} | archive.payloads
    ran: defaultdict[str, list[int]] = defaultdict(list)
    for row in (archive.executions | view.executions()).values():
        ran[payloads.get(row.job, "")].append(row.scheduled_for_ms)
    if len(ran["once"]) > 1:
        raise Violation(f"a one-off ran at {ran['once']}")
    begun, ended = (sorted(at_ms for at_ms in ran[key] if at_ms < until_ms) for key in ("steady.root", "steady.last"))
    if begun != ended:
        raise Violation(f"runs of a replaced workflow began for {begun} and ended for {ended}")
    for number, first_ms, skip in (*archive.skips, *view.skips()):
        ran[payloads.get(number, "")] += range(first_ms, skip.last_scheduled_for_ms + 1, EVERY_MS)
    for key in ("steady.root", "series", "foreign", "task"):
        if (ticks := sorted(ran[key])) and ticks != list(range(ticks[0], max(until_ms, ticks[-1] + 1), EVERY_MS)):
            raise Violation(f"{key} has lost, repeated or moved a tick: {ticks}")
    live = Counter(payloads[number] for number, row in jobs.items() if row.state in _LIVE)
    if max(live.values(), default=1) > 1:
        raise Violation(f"a name has two jobs: {live}")
    # A replaced workflow keeps retiring while one of its runs is blocked at a paused step.
    awaiting = {
        declared_keys.unpack_operation(walk_key)[0]
        for key, walk_key in view.table("declared")
        if key == declared_keys.awaited_job(key[-keys.ID_BYTES :])
        and jobs[keys.unpack_id(key[-keys.ID_BYTES :])].state == rows.JOB_BLOCKED_PAUSED
    }
    for number, row in jobs.items():
        if row.state == rows.JOB_COMPLETED and row.scheduled_for_ms < until_ms and number not in awaiting:
            raise Violation(f"job {number} was replaced or pruned, and is never cancelled")
        if "held" in ledger.calls and payloads[number] == "held.root" and row.state == rows.JOB_WAITING:
            raise Violation(f"job {number} has lost the operator's pause")
    return f"{len(begun)} runs through {view.machine.counters.jobs} deployed jobs"
