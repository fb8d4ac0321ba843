"""Executes one Apply request: plans all resources first, then submits one command per change, in small batches.

A resource is a named job, workflow, calendar or limit. The changes are ordered in *stages* (see `stages.py`), so that,
for example, a calendar is stored before the jobs that use it. An apply is not atomic. It uses optimistic concurrency:
the state machine rejects a change whose resource was modified after planning, and the rollout then plans that resource
again.
"""

import asyncio
from collections.abc import Callable, Iterator
from typing import TypeVar

from raftsched.api.access.guard import require_queues
from raftsched.api.apply.plans import Plan, PlanContext, Upstream
from raftsched.api.apply.resources import Resource, plan_all
from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import call_digest
from raftsched.api.core_gate import CoreGate
from raftsched.api.schedules.tick_wait import wait_for_ticks
from raftsched.api.workflows.lifecycle import wait_for_operations
from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import CalendarChanged, CalendarInUse, EtagMismatch, OutcomeUnknown
from raftsched.state.commands.ensure import HOLD_MAX_JOBS
from raftsched.state.results import Ensured, Rejected
from raftsched.state.rules.requests.answers import is_answered
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.store import keys
from raftsched.v1 import apply_pb2, job_pb2

T = TypeVar("T")
Planned = tuple[Resource, Plan]

# A batch is closed once it reaches this many jobs or bytes. A single change is never split.
_BATCH_JOBS = 50
_BATCH_BYTES = 1024 * 1024
# How many times a change may conflict with other callers before the apply fails. Each conflict means that another
# caller's change succeeded, so competing callers cannot all keep failing.
_ROUNDS = 100
# The errors of a plan whose resource has changed since, or whose request has been answered by another copy.
_OUT_OF_DATE = EtagMismatch, CalendarChanged, OutcomeUnknown


class Rollout:
    """The execution of one apply request, whose namespace and application have been validated."""

    def __init__(
        self,
        gate: CoreGate,
        wall_ms: Callable[[], int],
        planners: asyncio.Semaphore,
        request: apply_pb2.ApplyRequest,
        context: RpcContext,
        plan_request: Callable[[apply_pb2.ApplyRequest, PlanContext], list[Planned]] = plan_all,
    ) -> None:
        self._gate, self._wall_ms, self._planners = gate, wall_ms, planners
        self._request, self._context, self._plan_request = request, context, plan_request
        self._results: dict[bytes, apply_pb2.Ensured] = {}
        # The parts of the first PlanContext that are reused when resources are planned again.
        self._listed: set[str] = set()
        self._pruned: set[int] = set()
        self._removed: dict[str, Upstream] = {}
        # The record of the whole request, if it has `remember_request`. The first planning sets it.
        self._once: command_pb2.Once | None = None

    async def run(self) -> list[apply_pb2.Ensured]:
        """Plans the request and, unless it is a dry run, applies it. Returns the result for each resource."""
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), self._context)
        planned, downstreams = await self._on_thread(self._plan_all)
        await self._require_queues(planned)
        if self._request.dry_run:
            return list(self._results.values())
        await self._suppress_downstreams(planned, downstreams)
        has_put_calendars = is_contended = False
        for batch in _batches(planned):
            # The command that creates a cron job includes its first ticks, and the versions of the calendars that they
            # were computed from. A changed calendar gets its version only when it is stored, so jobs that use calendars
            # must be planned again after that.
            is_stale = is_contended or (has_put_calendars and any(one.uses_calendars for one, _ in batch))
            is_stale |= any(plan.is_draft for _, plan in batch)
            has_put_calendars |= any(plan.change.HasField("put_calendar") for _, plan in batch)
            is_contended |= await self._apply_batch(await self._plan_again(batch) if is_stale else batch)
        if self._once is not None:
            # Suppressing no jobs changes nothing, so this command only stores the request id.
            remember = command_pb2.Command(suppress_jobs=command_pb2.SuppressJobs(), once=self._once)
            await self._gate.submit(remember, self._context)
        return list(self._results.values())

    def _plan_all(self, ctx: PlanContext) -> tuple[list[Planned], list[int]]:
        """Returns the plans that write, in stage order, and the ids of the dependent jobs to suppress during the
        rollout.
        """
        if self._request.remember_request:
            self._once = _once_of(self._request)
        if self._is_repeat(ctx):
            return [], []
        planned = sorted(self._record_results(self._plan_request(self._request, ctx)), key=lambda one: one[0].stage)
        self._listed, self._pruned = ctx.listed, ctx.pruned
        self._removed = {name: one for name, one in ctx.planned.items() if one.id}
        if len(planned) < 2:
            return planned, []
        # Workflows need no suppression: their steps depend only on each other, and are retired in one command.
        singles = [plan for _, plan in planned if plan.result.kind == apply_pb2.RESOURCE_KIND_JOB]
        packed_jobs = [keys.pack_id(job) for plan in singles for job in plan.retiring_jobs]
        return planned, [
            keys.unpack_id(packed_job) for packed_job, _ in ctx.view.get_many(ctx.view.tables.waits, packed_jobs)
        ]

    def _is_repeat(self, ctx: PlanContext) -> bool:
        """Whether another copy of a request with `remember_request` has been completed."""
        return self._once is not None and was_applied(ctx.view, self._once)

    async def _suppress_downstreams(self, planned: list[Planned], downstreams: list[int]) -> None:
        """Suppresses the dependent jobs that this request will retire, so that only upstream successes can start them.

        A downstream job treats a retired upstream as skipped, which can satisfy a dependency rule such as ALL_DONE.
        Without suppression, retiring the upstream first could start the downstream job just before its own retirement.
        """
        if downstreams:
            await self._raise_if_refused(planned)
        for start in range(0, len(downstreams), HOLD_MAX_JOBS):
            suppress = command_pb2.SuppressJobs(jobs=downstreams[start : start + HOLD_MAX_JOBS])
            await self._gate.submit(command_pb2.Command(suppress_jobs=suppress), self._context)

    async def _raise_if_refused(self, planned: list[Planned]) -> None:
        """Raises an error if any plan adds work while the disks are full."""
        for refusal in await self._gate.refusals([plan.command for _, plan in planned], self._context):
            if refusal is not None:
                raise refusal

    async def _apply_batch(self, planned: list[Planned]) -> bool:
        """Submits a batch, and plans and submits again after each conflict. Returns whether there was any conflict."""
        for round_number in range(_ROUNDS):
            conflicted = await self._submit(planned)
            if not conflicted:
                return round_number > 0
            for _, plan in conflicted:
                await wait_for_operations(self._gate, plan.declared.id, self._context)
            planned = await self._plan_again(conflicted)
        raise EtagMismatch("other callers keep changing the same resources; try again")

    async def _submit(self, planned: list[Planned]) -> list[Planned]:
        """Submits the plans' commands. Returns the plans that were not applied because they were out of date."""
        commands, conflicted = [plan.command for _, plan in planned], []
        await self._raise_if_refused(planned)
        unscheduled = [job for _, plan in planned for job in plan.unscheduled_jobs]
        await wait_for_ticks(self._gate, unscheduled, self._wall_ms, self._context)
        results = await self._gate.submit_many(commands, lambda *_: None, self._context)
        for (resource, plan), (result, _) in zip(planned, results, strict=True):
            if isinstance(result, Ensured):
                plan.result.id = result.id
            elif not isinstance(result, Rejected) or isinstance(result.error, _OUT_OF_DATE):
                conflicted.append((resource, plan))
            elif isinstance(result.error, CalendarInUse):
                plan.result.outcome = apply_pb2.ENSURE_OUTCOME_IN_USE
            else:
                result.error.field = resource.path
                raise result.error
        return conflicted

    async def _plan_again(self, planned: list[Planned]) -> list[Planned]:
        await self._gate.wait_readable(job_pb2.ReadOptions(), self._context)

        def plan(ctx: PlanContext) -> list[Planned]:
            if self._is_repeat(ctx):
                self._results.clear()
                return []
            ctx.listed, ctx.pruned, ctx.planned = self._listed, self._pruned, dict(self._removed)
            return self._record_results([(one, one.plan(ctx)) for one, _ in planned])

        planned = await self._on_thread(plan)
        await self._require_queues(planned)
        return planned

    async def _require_queues(self, planned: list[Planned]) -> None:
        changed = [plan.declared for _, plan in planned if not plan.change.prunes]
        await require_queues(
            self._context, lambda _view: (job for one in changed for job in range(one.id, one.id + one.count))
        )

    def _record_results(self, planned: list[Planned]) -> list[Planned]:
        """Records the result of each plan, and returns the plans that write."""
        self._results.update({resource.key: plan.result for resource, plan in planned})
        return [(resource, plan) for resource, plan in planned if plan.writes]

    async def _on_thread(self, work: Callable[[PlanContext], T]) -> T:
        def run() -> T:
            with self._gate.core.store.read() as view:
                ctx = PlanContext.of(self._request, view, self._wall_ms())
                ctx.is_answered = is_answered(view, call_digest(self._context))
                return work(ctx)

        # Planning threads compete with the core thread for the GIL. Twenty of them at once would starve it.
        async with self._planners:
            return await run_until_abandoned(run)


def _once_of(request: apply_pb2.ApplyRequest) -> command_pb2.Once:
    fingerprint = keys.digest_key((canonical_bytes(request),))[:FINGERPRINT_BYTES]
    about = f"apply/{request.namespace}/{request.application}"
    return command_pb2.Once(about=about, key=request.request_id, fingerprint=fingerprint)


def _batches(planned: list[Planned]) -> Iterator[list[Planned]]:
    """Splits the plans into consecutive batches of limited size. A batch never spans two stages."""
    batch: list[Planned] = []
    jobs = size_bytes = stage = 0
    for resource, plan in planned:
        if batch and (jobs >= _BATCH_JOBS or size_bytes >= _BATCH_BYTES or resource.stage != stage):
            yield batch
            batch, jobs, size_bytes = [], 0, 0
        batch.append((resource, plan))
        jobs += max(1, plan.declared.count + len(plan.change.create.jobs))
        size_bytes += plan.change.ByteSize()
        stage = resource.stage
    if batch:
        yield batch
