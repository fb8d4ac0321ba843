"""Finds the health problems about absent, stalled and ejected workers, and the failures that the latter explain."""

from collections.abc import Sequence
from functools import partial
from itertools import chain

from raftsched.api.explain.ejections import ejection_advice
from raftsched.api.health.problems import first_few, problem
from raftsched.model.phrases import counted, sentence
from raftsched.state.machine import Machine
from raftsched.state.queries.cluster import WorkerRecord, get_worker
from raftsched.state.queries.ejections import EjectedWorker, by_proof
from raftsched.state.queries.failing import Failing, FailingJob
from raftsched.state.queries.jobs import get_profile
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.store.jobs import key_holders
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1.cluster_pb2 import HealthProblem


def absence_problems(view: View, machine: Machine) -> list[HealthProblem]:
    # The core thread changes the sessions, so they are copied in one step.
    sessions = [session for session, row in list(machine.sessions.items()) if row.grace_ms]
    absent = [worker for session in sessions if (worker := get_worker(view, session)) and worker.row.grace_ms]
    return first_few(absent, partial(_describe_absent, view), "absent workers", "queue workers")


def _describe_absent(view: View, worker: WorkerRecord) -> HealthProblem:
    runs = counted(worker.leased, "run") if worker.leased else "a run"
    execution = _held_execution(view, worker.session)
    return problem(
        "WORKER_ABSENT",
        f"The worker {worker.row.worker} is silent, and may still be working on {runs} that must not start twice.",
        "Bring the worker back within the grace time. If the worker is dead, abandon the run sooner.",
        f"execution abandon {execution}" if execution else "queue workers",
        since_ms=worker.row.renewed_ms,
        worker=worker.row.worker,
    )


def _held_execution(view: View, session: int) -> int:
    """Returns an execution that is leased to the session, or whose handler is stopping there; 0 if there is none."""
    leases = with_prefix(view, view.tables.leases, keys.pack_id(session))
    leased = (one for _, lease in leases for one in id_columns.unpack_ids(rows.LeaseRow.unpack(lease).executions))
    return next(chain(leased, (one.execution for one in key_holders.handlers(view, session))), 0)


def reported_problems(machine: Machine) -> list[HealthProblem]:
    """Returns the problems that workers report in their heartbeats."""
    sessions = list(machine.sessions.values())
    stalled, warning = [row for row in sessions if row.is_stalled], [row for row in sessions if row.warning]
    return [
        *first_few(stalled, _describe_stalled, "stalled workers", "queue workers"),
        *first_few(warning, _describe_warning, "workers with a warning", "queue workers"),
    ]


def _describe_warning(row: rows.SessionRow) -> HealthProblem:
    return problem(
        "WORKER_WARNING",
        f"The worker {row.worker} runs its jobs, but reports a fault of its configuration.",
        "Fix it on the worker's machine. This problem then ends with the next heartbeat.",
        "queue workers",
        severe=False,
        worker=row.worker,
        error=row.warning,
    )


def _describe_stalled(row: rows.SessionRow) -> HealthProblem:
    return problem(
        "WORKER_STALLED",
        f"The heartbeats of the worker {row.worker} arrive, but some of its results do not.",
        "Check the MTU, the bandwidth and any proxy's size limit between that worker and the nodes.",
        "queue workers",
        worker=row.worker,
    )


def worker_problems(view: View, ejected: list[EjectedWorker]) -> list[HealthProblem]:
    describe, (proven, unproven) = partial(_describe, view), by_proof(ejected)
    return [
        *first_few(proven, describe, "broken workers", "queue workers"),
        *first_few(unproven, describe, "workers that get only probes", "queue workers"),
    ]


def without_workers_faults(view: View, failing: Failing, ejected: Sequence[EjectedWorker]) -> Failing:
    """Drops the jobs whose latest failure was on a worker that is known to be at fault."""
    faults = {(worker.name, *pool) for worker in ejected for pool, one in worker.ejections.items() if one.is_proven}

    def is_explained(job: FailingJob) -> bool:
        execution, execution_row = job.latest
        profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
        attempt = next(shared_attempts.newest_first(view, execution), None)
        return attempt is not None and (attempt.worker, profile.queue, profile.handler) in faults

    return failing._replace(jobs=[job for job in failing.jobs if not is_explained(job)]) if faults else failing


def _describe(view: View, worker: EjectedWorker) -> HealthProblem:
    pool, first = min(worker.ejections.items(), key=lambda item: item[1].opened_ms)
    attempts = shared_attempts.newest_first(view, first.execution)
    next_step, command = ejection_advice(worker)
    return problem(
        "WORKER_EJECTED" if worker.is_proven else "WORKER_PROBED",
        sentence(worker.describe()),
        sentence(next_step),
        command,
        since_ms=first.opened_ms,
        severe=worker.is_proven,
        queue=pool.queue,
        handler=pool.handler,
        worker=worker.name if worker.is_proven else "",
        error=next((one.error for one in attempts if one.worker == worker.name), ""),
    )
