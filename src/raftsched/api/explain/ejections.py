"""Names the ejected workers that have failed an execution, or whose slots a queue lacks, for `raftsched why`."""

from collections.abc import Iterable
from itertools import islice

from raftsched.api.explain.context import ExplainContext, command_with_name, make_explanation
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.ejections import EjectedWorker, ejected_workers
from raftsched.state.queries.executions import ExecutionRecord, attempts_of
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.v1.explain_pb2 import Explanation

REMEDY = "read that worker's log, then repair or restart it"
_MAX_WORKERS = 3


def ejections_of_queue(ctx: ExplainContext, queue: str) -> list[Explanation]:
    workers = (
        worker._replace(ejections=own)
        for worker in ejected_workers(ctx.view)
        if (own := {pool: one for pool, one in worker.ejections.items() if pool.queue == queue})
    )
    return _explanations(workers, queue)


def ejections_of_execution(ctx: ExplainContext, record: ExecutionRecord) -> list[Explanation]:
    settings = ctx.profile(record.row.profile).message
    pool = HandlerPool(settings.queue, settings.handler)
    workers = [
        worker._replace(ejections={pool: worker.ejections[pool]})
        for worker in ejected_workers(ctx.view)
        if pool in worker.ejections and ctx.machine.handlers_of(worker.session).serves(settings.namespace)
    ]
    if workers and record.row.status != ExecutionState.PENDING:
        failed_on = {attempt.worker for attempt in attempts_of(ctx.view, record) if attempt.error}
        workers = [worker for worker in workers if worker.name in failed_on]
    return _explanations(workers, pool.queue)


def _explanations(workers: Iterable[EjectedWorker], queue: str) -> list[Explanation]:
    show = command_with_name("queue workers", queue)
    return [make_explanation("WORKER_EJECTED", one.describe(), REMEDY, show) for one in islice(workers, _MAX_WORKERS)]
