"""Names the ejected workers that have failed an execution, or whose slots a queue lacks, for `raftsched why`."""

from raftsched.api.explain.circuits import closing_advice
from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Profile
from raftsched.state.queries.ejections import EjectedWorker, by_proof, ejected_workers, narrowed
from raftsched.state.queries.executions import ExecutionRecord, attempts_of
from raftsched.v1.explain_pb2 import Explanation

_MAX_WORKERS = 3


def ejection_advice(worker: EjectedWorker) -> tuple[str, str]:
    """Returns the next step and its command. Only a worker that is proven broken is blamed."""
    remedy = "read that worker's log, then repair or restart it" if worker.is_proven else "read the jobs' errors"
    return closing_advice(remedy, "worker", worker.name)


def ejections_of_queue(ctx: ExplainContext, queue: str) -> list[Explanation]:
    return _explanations(narrowed(ejected_workers(ctx.view), lambda pool, _: pool.queue == queue))


def ejections_of_profile(ctx: ExplainContext, profile: Profile) -> list[Explanation]:
    return _explanations(_ejected_for(ctx, profile))


def ejections_of_execution(ctx: ExplainContext, record: ExecutionRecord) -> list[Explanation]:
    workers = _ejected_for(ctx, ctx.profile(record.row.profile))
    if workers and record.row.status != ExecutionState.PENDING:
        failed_on = {attempt.worker for attempt in attempts_of(ctx.view, record) if attempt.error}
        workers = [worker for worker in workers if worker.name in failed_on]
    return _explanations(workers)


def _ejected_for(ctx: ExplainContext, profile: Profile) -> list[EjectedWorker]:
    settings = profile.message
    workers = narrowed(ejected_workers(ctx.view), lambda pool, _: pool == (settings.queue, settings.handler))
    return [one for one in workers if ctx.machine.handlers_of(one.session).serves(settings.namespace)]


def _explanations(workers: list[EjectedWorker]) -> list[Explanation]:
    proven, unproven = by_proof(workers)
    shown = (proven + unproven)[:_MAX_WORKERS]
    return [make_explanation("WORKER_EJECTED", one.describe(), *ejection_advice(one)) for one in shown]
