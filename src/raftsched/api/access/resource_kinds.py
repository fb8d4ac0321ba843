"""Resolves an id or name in a request to the jobs behind it, and so to the namespaces and queues that it affects.

`request_scope.py` uses these lookups to check a request against a grant. Most of them return profiles. A profile is the
stored set of settings that similar jobs share, and includes their namespace and queue.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from raftsched.internal.v1.command_pb2 import Profile, WorkflowKey
from raftsched.model import errors
from raftsched.state.queries.backfills import get_backfill
from raftsched.state.queries.jobs import get_profile
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import declared_keys, job_table
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.declarations import find_workflow, get_declaration, with_prefix, workflow_size
from raftsched.store.records import tombstones
from raftsched.v1 import apply_pb2, bulk_pb2


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of resource that requests refer to, with the lookups that authorize it. Each takes an id or a name."""

    # Returns the profiles of the resource's jobs, or nothing if the resource does not exist.
    profiles: Callable[[View, Any], Sequence[Profile]]
    # Builds the error for an id that is missing or hidden from the caller. None for resources that are referred to by
    # name, since the request states their namespace.
    not_found: Callable[[int], errors.RaftschedError] | None = None
    # Returns the highest id issued so far, which distinguishes a deleted resource from one that never existed. Set only
    # for the kinds that callers can delete.
    newest: Callable[[View], int] = lambda _view: 0
    # Returns the resource's jobs, so that the queues of their downstream jobs can be checked too.
    jobs: Callable[[View, Any], Iterable[int]] = lambda _view, _key: ()
    # The kind of tombstone that a removed success leaves, if any.
    tombstone: bytes = b""

    def namespaces_of_removed(self, view: View, key: Any) -> list[str]:
        found = tombstones.find(view, self.tombstone, key) if self.tombstone else None
        return [found.namespace] if found else []


def _job_profiles(view: View, jobs: Iterable[int]) -> list[Profile]:
    found = job_table.get_many(view, [keys.pack_id(job) for job in jobs])
    return [get_profile(view, profile) for profile in {job_row[rows.JOB_PROFILE] for _, job_row in found}]


def with_downstreams(view: View, jobs: Iterable[int]) -> list[Profile]:
    """Returns the profiles of these jobs and of all their direct and indirect downstream jobs."""
    found: set[int] = set()
    newest, table = set(jobs), view.tables.edges
    while newest:
        found |= newest
        flags = view.get_many(table, [keys.edges_of(keys.pack_id(job)) for job in newest])
        edges = (edge for flag, _ in flags for edge, _ in with_prefix(view, table, flag[: keys.ID_BYTES]))
        # The table `edges` has a row for each (upstream, downstream) pair. Each upstream also has a flag row with the
        # downstream id 0, which is not a job.
        newest = {keys.unpack_id(edge[keys.ID_BYTES :]) for edge in edges} - found - {0}
    return _job_profiles(view, found)


def _job_of_execution(view: View, execution: int) -> list[int]:
    row = ExecutionReader(view).get(keys.pack_id(execution))
    return [] if row is None else [rows.number_at(row, rows.EXECUTION_JOB)]


def _execution_profiles(view: View, execution: int) -> list[Profile]:
    """Returns the profiles of an execution and of its job, which can differ if the job was updated after it fired.

    Both need a check: a retry runs with the execution's settings, and the replay of a dead letter with the job's.
    """
    row = ExecutionReader(view).get(keys.pack_id(execution))
    if row is None:
        return []
    return [
        get_profile(view, row[rows.EXECUTION_PROFILE]),
        *_job_profiles(view, [rows.number_at(row, rows.EXECUTION_JOB)]),
    ]


def _steps(view: View, workflow: int) -> range:
    return range(workflow, workflow + (workflow_size(view, workflow) or 0))


def _backfill_profiles(view: View, backfill: int) -> list[Profile]:
    record = get_backfill(view, backfill)
    return _job_profiles(view, [record.row.job]) if record is not None else []


def _bulk_action_profiles(view: View, number: int) -> list[Profile]:
    try:
        return [Profile(namespace=bulk_namespace(bulk_actions.with_progress(bulk_actions.get_action(view, number))))]
    except errors.BulkActionNotFound:
        return []


def bulk_namespace(action: bulk_pb2.BulkAction) -> str:
    return action.jobs.namespace or action.executions.namespace


def _job_name_profiles(view: View, name: tuple[str, str]) -> list[Profile]:
    declared = get_declaration(view, declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, *name))
    return _job_profiles(
        view, {int.from_bytes(job_names.current_job(view, *name) or b""), declared.id if declared else 0}
    )


def _steps_by_name(view: View, name: tuple[str, str]) -> range:
    try:
        return _steps(view, find_workflow(view, WorkflowKey(namespace=name[0], name=name[1])))
    except errors.WorkflowNotFound:
        return range(0)


JOB = Kind(
    lambda view, job: _job_profiles(view, [job]),
    lambda job: errors.JobNotFound(job_id=str(job)),
    lambda view: view.state().jobs,
    lambda _view, job: [job],
    tombstones.JOB,
)
EXECUTION = Kind(
    _execution_profiles,
    lambda execution: errors.ExecutionNotFound(execution_id=str(execution)),
    lambda view: view.state().executions,
    _job_of_execution,
    tombstones.EXECUTION,
)
# An execution in a call from its own handler. Its worker needs only the queue from which it was leased.
LEASED_EXECUTION = Kind(
    lambda view, execution: _execution_profiles(view, execution)[:1], EXECUTION.not_found, EXECUTION.newest
)
WORKFLOW = Kind(
    lambda view, workflow: _job_profiles(view, _steps(view, workflow)),
    lambda workflow: errors.WorkflowNotFound(workflow_id=str(workflow)),
    lambda view: view.state().jobs,
    _steps,
)
BACKFILL = Kind(_backfill_profiles, lambda backfill: errors.BackfillNotFound(id=str(backfill)))
BULK_ACTION = Kind(_bulk_action_profiles, lambda action: errors.BulkActionNotFound(id=str(action)))
JOB_NAME = Kind(_job_name_profiles)
WORKFLOW_NAME = Kind(lambda view, name: _job_profiles(view, _steps_by_name(view, name)), jobs=_steps_by_name)
# Like WORKFLOW_NAME, for a workflow that an Apply or EnsureWorkflow request lists, but without `jobs`. The request may
# leave the workflow unchanged, and then cannot start its downstream jobs. Their queues are therefore checked later,
# once `api/apply/` has determined what changes.
DEFINED_WORKFLOW = Kind(WORKFLOW_NAME.profiles)
