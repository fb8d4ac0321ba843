"""ExplainService: the server side of `raftsched why`, which says why a job, execution or queue is not running.

It looks up the subject of the request, and calls the module of this package that explains it. It then adds any
cluster-wide cause: no quorum, an overloaded node, full disks, or a replicated clock that is ahead of the nodes' clocks.
Unlike other reads, it also works on a node without a quorum.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.explain.backfills import explain_backfill
from raftsched.api.explain.celery_states import explain_task, explain_task_named_like, explain_task_of
from raftsched.api.explain.context import ExplainContext, make_explanation, reason_of, remove_advice
from raftsched.api.explain.executions import explain_execution
from raftsched.api.explain.job_keys import explain_sends
from raftsched.api.explain.jobs import explain_job, explain_unfinished
from raftsched.api.explain.overload import add_overload
from raftsched.api.explain.periods import day_period, explain_period, has_records, minute_period
from raftsched.api.explain.queues import explain_queue
from raftsched.api.jobs.names import requested_job
from raftsched.dispatch.cluster_view import ClusterView
from raftsched.inputs.validate import check_id, check_queue, timestamp_ms
from raftsched.model import disk_refusal
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound, NoQuorum, QueueNotFound, ReadTimeout
from raftsched.model.phrases import listed, rough_duration
from raftsched.model.zones import zone
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.jobs import JobRecord, get_job, jobs_of_name
from raftsched.store import id_columns
from raftsched.store.environment import View
from raftsched.store.records import tombstones
from raftsched.v1 import explain_pb2_grpc, job_pb2
from raftsched.v1.explain_pb2 import ExplainRequest, ExplainResponse, Explanation

_CATCH_UP_S = 1.0
# The most upstream links to follow when searching for a dependent job's time zone.
_MAX_UPSTREAM_STEPS = 100

# The reasons that would blame workers or load for what a suspension causes.
_BACKLOGS = ("WORKERS_BUSY", "HIGHER_PRIORITY_FIRST", "FIRE_BACKLOG", "CATCHING_UP")


class ExplainService(explain_pb2_grpc.ExplainServiceServicer):
    """The gRPC servicer for `raftsched why`."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms

    async def Explain(self, request: ExplainRequest, context: RpcContext) -> ExplainResponse:
        _check(request)
        known = await self._catch_up(request.read, context)
        index = self._core.machine.committed_index
        try:
            found = await asyncio.to_thread(self._explain, request, max(self._wall_ms(), known.now_ms))
        except (JobNotFound, ExecutionNotFound, QueueNotFound):
            # Without a quorum, "not found" is unreliable: this node may be behind, and the others may know the job,
            # execution or queue.
            if known.has_quorum:
                raise
            found = []
        add_overload(found, known)
        reason = reason_of(found[0]) if found else ""
        if (refusal := self._core.refusal_of_work()) is not None:
            remove_advice(found, "job trigger", "dead-letter replay")
            _add_disks_full(found, is_suspension=disk_refusal.is_suspension(refusal))
        if known.clock.ahead_ms:
            found.append(_clock_ahead(known))
        if not known.has_quorum:
            has_ended = request.HasField("execution_id") and reason in ("SUCCEEDED", "FAILED", "CANCELLED")
            is_history = has_ended or (request.WhichOneof("when") and reason not in ("", "FIRE_BACKLOG"))
            found.insert(1 if is_history else 0, _no_quorum(known))
        main, *also = {explanation.summary: explanation for explanation in found}.values()
        return ExplainResponse(explanation=main, also=also, index=index)

    async def _catch_up(self, read: job_pb2.ReadOptions, context: RpcContext) -> ClusterView:
        """Tries briefly to catch up with the leader, and returns this node's view of the cluster.

        If the node has no quorum, the explanation is built from its possibly stale state.
        """
        if not read.linearizable and (await self._core.status()).has_quorum:
            with suppress(TimeoutError, NoQuorum, ReadTimeout):
                async with asyncio.timeout(min(_CATCH_UP_S, remaining_s(context) / 2)):
                    await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        if read.linearizable or (await self._core.status()).has_quorum:
            await self._gate.wait_readable(read, context)
        else:
            await self._gate.wait_for_index(job_pb2.ReadOptions(min_index=self._core.machine.applied_index), context)
        return await self._core.status()

    def _explain(self, request: ExplainRequest, now_ms: int) -> list[Explanation]:
        with self._core.store.read() as view:

            def context_for(job: JobRecord | None) -> ExplainContext:
                return ExplainContext(view, self._core.machine, now_ms, request.time_zone or _zone_of(view, job))

            if request.HasField("queue"):
                return _with_subject(explain_queue(context_for(None), request.queue), 0, request.queue)
            if removed := _removed_success(view, request):
                return [removed]
            if request.HasField("execution_id"):
                record = get_execution(view, request.execution_id)
                if record is None:
                    raise ExecutionNotFound(field="execution_id", execution_id=str(request.execution_id))
                ctx = context_for(job := get_job(view, record.row.job))
                return explain_execution(ctx, record) + explain_sends(ctx, job) + explain_task_of(ctx, job)
            try:
                job = requested_job(view, request)
            except JobNotFound:
                # The name may be a Celery task's id. Its jobs have no index, so the caller searches for them.
                name, is_about_now = request.job_name, request.WhichOneof("when") is None
                if name.name and is_about_now and (found := explain_task(context_for(None), name.namespace, name.name)):
                    return found
                raise
            ctx = context_for(job)
            earlier = _predecessors(view, request, job)
            if request.HasField("day"):
                period = day_period(ctx, request.day)
            elif request.HasField("time"):
                period = minute_period(ctx, timestamp_ms(request.time, "time"))
            else:
                found = explain_job(ctx, job) + [one for old in earlier for one in explain_unfinished(ctx, old)]
                found += [one for old in earlier for one in explain_backfill(ctx, old)]
                found = _with_subject(found, job.id, job.profile.queue) + explain_sends(ctx, job)
                of_name = explain_task_named_like(ctx, job) if request.HasField("job_name") else []
                return found + explain_task_of(ctx, job) + of_name
            recorded = [old for old in earlier if has_records(ctx, old, period)]
            # If the job with the name was created after the period began and has no run in it, the question is probably
            # about the earlier jobs with that name. Explain those first.
            is_late = recorded and job.row.created_ms >= period.start_ms and not has_records(ctx, job, period)
            found = [
                one
                for one_job in ([*recorded, job] if is_late else [job, *recorded])
                for one in _with_subject(explain_period(ctx, one_job, period), one_job.id, one_job.profile.queue)
            ]
            return [one for one in found if not (recorded and reason_of(one) == "NOT_CREATED_YET")]


def _removed_success(view: View, request: ExplainRequest) -> Explanation | None:
    job, execution = request.job_id, request.execution_id
    if not tombstones.find(view, tombstones.JOB if job else tombstones.EXECUTION, job or execution):
        return None
    subject = f"job {job}" if job else f"execution {execution}"
    summary = f"{subject} succeeded, and retention or the size budget has since removed its record"
    return make_explanation("SUCCEEDED", summary, job_id=job, execution_id=execution)


def _predecessors(view: View, request: ExplainRequest, job: JobRecord) -> list[JobRecord]:
    """Returns the replaced and pruned jobs that had the requested name, newest first. Empty for a request by id."""
    if not request.HasField("job_name"):
        return []
    others = jobs_of_name(view, request.job_name.namespace, request.job_name.name) - {job.id}
    return [record for other in sorted(others, reverse=True) if (record := get_job(view, other))]


def _check(request: ExplainRequest) -> None:
    subject, when = request.WhichOneof("subject"), request.WhichOneof("when")
    if subject is None:
        raise InvalidField("One of job_id, job_name, execution_id and queue is required.", field="job_id")
    if subject == "queue":
        check_queue(request.queue)
    elif subject == "execution_id":
        check_id(request.execution_id, subject)
    if when is not None and subject in ("queue", "execution_id"):
        raise InvalidField("applies only to a job", field=when)
    if request.time_zone:
        zone(request.time_zone)


def _zone_of(view: View, job: JobRecord | None) -> str:
    """Returns the time zone of the job's schedule, or "UTC". A dependent job uses the zone of its first upstream."""
    for _ in range(_MAX_UPSTREAM_STEPS):
        if job is None or job.wait is None:
            break
        job = get_job(view, id_columns.unpack_ids(job.wait.upstreams)[0])
    return (job.schedule.time_zone if job and job.schedule else "") or "UTC"


def _with_subject(found: list[Explanation], job: int, queue: str) -> list[Explanation]:
    for explanation in found:
        explanation.job_id, explanation.queue = explanation.job_id or job, explanation.queue or queue
    return found


def _no_quorum(known: ClusterView) -> Explanation:
    missing = [f"node {peer.node_id}" for peer in known.peers if not peer.connected and peer.node_id != known.node_id]
    return make_explanation(
        "NO_QUORUM",
        f"node {known.node_id} has no quorum, so it cannot start any run, and its state may be stale",
        f"start or reconnect {listed(missing)}" if missing else "check the nodes' clocks, disks and logs",
        "cluster status",
    )


def _add_disks_full(found: list[Explanation], *, is_suspension: bool) -> None:
    """Full disks are the main explanation for an idle queue, and during a suspension for all that could run."""
    existing = "wait, as may the results of running handlers" if is_suspension else "still run"
    summary = f"the disks are nearly full, so new jobs, triggers and replays are refused; existing jobs {existing}"
    full = make_explanation(
        "DISKS_FULL", summary, "delete jobs, or free up space on the nodes' disks", "cluster status"
    )
    reason = reason_of(found[0]) if found else ""
    is_main = reason == "IDLE" or (is_suspension and reason in (*_BACKLOGS, "RUNNING", "WAITS_FOR_CHILDREN"))
    if is_suspension:
        if found:
            full.job_id, full.execution_id, full.queue = found[0].job_id, found[0].execution_id, found[0].queue
        found[:] = [one for one in found if reason_of(one) not in _BACKLOGS]
    found.insert(0 if is_main else 1, full)


def _clock_ahead(known: ClusterView) -> Explanation:
    summary = (
        f"the cluster's clock is {rough_duration(known.clock.ahead_ms)} ahead of the nodes' clocks, and stands still"
    )
    return make_explanation(
        "CLOCK_AHEAD", summary, "correct the nodes' clocks, or wait until they catch up", "cluster status"
    )
