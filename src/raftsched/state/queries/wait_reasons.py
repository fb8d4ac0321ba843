"""Explains why a due job or execution does not run, if it lacks workers, is suspended, or is deferred."""

from collections.abc import Callable, Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import sleeps, suspicion
from raftsched.model.handler_sets import HandlerSet, describe_unserved, unserved_reason
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.children import awaited_spawns
from raftsched.state.queries.executions import ExecutionRecord, get_execution
from raftsched.state.queries.jobs import JobRecord, get_profile
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.executions import winding_down
from raftsched.store.executions.families import NEVER_MS, Counts, Wait
from raftsched.store.jobs import dormancy, key_holders

# A function that returns the distinct sets of handlers that workers offer for a queue.
WorkerGroupsOf = Callable[[str], Sequence[HandlerSet]]


def execution_wait_reason(view: View, worker_groups_of: WorkerGroupsOf, record: ExecutionRecord) -> str:
    """Returns what the execution awaits, or why no worker can take it; empty if it is only queued or throttled."""
    if record.waiting:
        return describe_wait(view, record.id, record.waiting)
    row = record.row
    if record.profile.has_key and row.status == ExecutionState.SNOOZED and not row.token:
        return describe_job_ahead(key_holders.job_ahead(view, row.job))
    if row.changed_ms == NEVER_MS:
        if keys.pack_id(record.id) in dormancy.deferred_runs(view, keys.pack_id(row.job)):
            return "waits for its job to resume, because no worker had its task"
        ahead = "the timed-out handler of its last attempt to stop" if row.token else "earlier runs to end"
        return f"waits for {ahead}, because of its job's overlap policy"
    if row.status != ExecutionState.PENDING:
        return ""
    reason = _lack_of_workers(worker_groups_of, get_profile(view, keys.pack_small_id(row.profile)), row.payload_bytes)
    if reason or not suspicion.is_suspect(row.suspicion):
        return reason
    needed = "nothing else" if row.suspicion == suspicion.ALONE else "few other such executions"
    return f"its workers died repeatedly, so it needs a worker that runs {needed}"


def job_wait_reason(view: View, worker_groups_of: WorkerGroupsOf, job: JobRecord) -> str:
    """Returns the reason of the job's newest execution, or of its due occurrence that has not fired yet."""
    newest = get_execution(view, job.row.last_execution) if job.row.last_execution else None
    reason = execution_wait_reason(view, worker_groups_of, newest) if newest is not None else ""
    if not reason and job.waits and job.row.scheduled_for_ms <= view.state().now_ms:
        return describe_job_ahead(key_holders.job_ahead(view, job.id)) or _lack_of_workers(
            worker_groups_of, job.profile, job.row.payload_bytes
        )
    return reason


def describe_job_ahead(ahead: int) -> str:
    return f"waits for the end of job {ahead}, which has the same key" if ahead else ""


def describe_wait(view: View, execution: int, wait: Wait) -> str:
    """Returns words such as "waits for 12 of 600 children; 2 failed"."""
    if sleeps.is_sleep(wait.signals):
        step = sleeps.paused_step(wait.signals)
        return f'waits for the next try of the step "{step}"' if step else "waits for the end of a sleep"
    if wait.signal:
        return "waits for the signal " + " or ".join(f'"{name}"' for name in wait.signals)
    counts = Counts.of(spawns := awaited_spawns(view, execution, wait))
    has_ended = counts.failed and not counts.unfinished
    if has_ended and (child := winding_down.first_child(view, spawns[0].family, with_cleanups=True)):
        return f"waits for the cleanup of its cancelled child, execution {child}"
    verb = "has returned, and waits" if wait.returned else "waits"
    failed = f"; {counts.failed:,} failed" if counts.failed else ""
    return (
        f"{verb} for {counts.unfinished:,} of {counts.total:,} {'child' if counts.total == 1 else 'children'}{failed}"
    )


def _lack_of_workers(worker_groups_of: WorkerGroupsOf, profile: command_pb2.Profile, payload_bytes: int) -> str:
    is_large = payload_bytes > SMALL_PAYLOAD_MAX_BYTES
    lack = unserved_reason(worker_groups_of(profile.queue), profile.handler, profile.namespace, is_large=is_large)
    return describe_unserved(lack, profile.queue, profile.handler, profile.namespace) if lack else ""
