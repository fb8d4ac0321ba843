"""Finds the predecessors of a job or workflow: the replaced or pruned ones that had the same name.

A predecessor is *retiring* until it has finished its work and is cancelled. After that, only its history remains.
Commands use this module so that an action on a name, such as a pause, also reaches the retiring jobs. Queries use it to
show a name's history.

A step of a workflow has two kinds of names: its step name within the workflow, and optionally a job name, which is
unique in its namespace like that of any other job.
"""

from itertools import islice, takewhile

from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, job_table
from raftsched.store.jobs.declarations import get_declaration, retiring_ids, with_prefix, workflow_size
from raftsched.store.meta import meta_keys
from raftsched.store.writer import Writer
from raftsched.v1 import apply_pb2

# Bounds on the search for a workflow's history: the named workflows that are scanned, and the predecessors found.
_MAX_NAMES_SEARCHED = 10_000
_MAX_PREDECESSORS = 50


def of_job(reader: View | Writer, namespace: str, name: str, job: int) -> list[int]:
    """Returns the ids of the job's retiring predecessors, by job name or by step name, in ascending order."""
    return sorted({*of_name(reader, namespace, name), *of_step(reader, job)} - {job})


def of_name(reader: View | Writer, namespace: str, name: str) -> list[int]:
    """Returns the ids of the retiring jobs and steps that had this job name."""
    singles = retiring_ids(reader, declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, namespace, name))
    steps = retired_steps(reader, namespace, name)
    return [
        *singles,
        *(step for step, retiring_key in steps.items() if reader.get(reader.tables.declared, retiring_key) is not None),
    ]


def retired_steps(reader: View | Writer, namespace: str, name: str) -> dict[int, bytes]:
    """Returns the retired steps that had this job name, as step id -> a key in the table `declared`.

    The row at that key exists while the step's workflow is still retiring.
    """
    prefix = declared_keys.retired_steps(declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, namespace, name))
    found = with_prefix(reader, reader.tables.declared, prefix)
    return {keys.unpack_id(key.removeprefix(prefix)): retiring_key for key, retiring_key in found}


def of_step(reader: View | Writer, job: int) -> list[int]:
    """Returns the steps with the same step name in the retiring predecessors of the job's workflow, if it is in one."""
    workflow = int.from_bytes(
        reader.get(reader.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW)) or b""
    )
    if not workflow:
        return []
    name = reader.get(reader.tables.workflows, keys.workflow_node(workflow, job - workflow)) or b""
    return [steps[name] for first in of_workflow(reader, workflow) if name in (steps := steps_of(reader, first))]


def successors_of(reader: View | Writer, predecessor: bytes) -> list[bytes]:
    """Returns the keys of the later jobs whose overlap policies count this job's executions."""
    prefix = declared_keys.successors_of(predecessor)
    return [key.removeprefix(prefix) for key, _ in with_prefix(reader, reader.tables.declared, prefix)]


def predecessors_of(reader: View | Writer, packed_job: bytes) -> list[bytes]:
    """Returns the keys of the earlier jobs whose executions this job's overlap policy counts, oldest first."""
    return id_columns.split_ids(reader.get(reader.tables.meta, meta_keys.META_SUCCESSOR + packed_job) or b"")


def with_linked(reader: View | Writer, packed_job: bytes) -> list[bytes]:
    """Returns the keys of the job's linked predecessors, of the job, and of its linked successors."""
    return [*predecessors_of(reader, packed_job), packed_job, *successors_of(reader, packed_job)]


def of_workflow(reader: View | Writer, workflow: int) -> list[int]:
    """Returns the ids of the retiring workflows that had this workflow's name before it."""
    if (named := get_declaration(reader, declared_keys.workflow_name(workflow))) is None:
        return []
    place = _naming_order(reader, workflow)
    return [
        first for first in retiring_ids(reader, declared_keys.key_of(named)) if _naming_order(reader, first) < place
    ]


def _naming_order(reader: View | Writer, workflow: int) -> bytes:
    """Returns a sort key that orders workflows by the time at which they got their name.

    The id alone does not suffice: an existing workflow can be given a name later, and may then have a lower id than the
    workflows that had the name before it.
    """
    return reader.get(reader.tables.declared, declared_keys.adopted(workflow)) or keys.pack_id(workflow)


def kept_workflows(view: View, workflow: int) -> list[int]:
    """Returns the stored workflows that had this workflow's name before it, retiring or not, highest id first.

    It finds all the retiring ones. The search for the others is bounded by _MAX_NAMES_SEARCHED and _MAX_PREDECESSORS.
    """
    key = declared_keys.workflow_name(workflow)
    if (named := view.get(view.tables.declared, key)) is None:
        return []
    prefix, before = key[: -keys.ID_BYTES], rows_beyond(view.cursor(view.tables.declared), key, backwards=True)
    older = takewhile(lambda item: item[0].startswith(prefix), islice(before, _MAX_NAMES_SEARCHED))
    same = (other for other, row in older if row == named)
    found = (keys.unpack_id(other.removeprefix(prefix)) for other in islice(same, _MAX_PREDECESSORS))
    return sorted({*found, *of_workflow(view, workflow)}, reverse=True)


def kept_steps(view: View, job: int, job_name: str) -> list[int]:
    """Returns the stored steps of the workflow's predecessors that have both this job's step name and `job_name`.

    The result is empty if the job is in no workflow.
    """
    workflow = int.from_bytes(view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW)) or b"")
    if not workflow:
        return []
    at, table, found = job - workflow, view.tables.workflows, []
    name = view.get(table, keys.workflow_node(workflow, at)) or b""
    for first in kept_workflows(view, workflow):
        stayed = view.get(table, keys.workflow_node(first, at)) == name
        found.append(first + at if stayed else steps_of(view, first).get(name, 0))
    kept = job_table.get_many(view, [keys.pack_id(step) for step in found])
    return [keys.unpack_id(packed_job) for packed_job, job_row in kept if rows.job_name(job_row) == job_name]


def steps_of(reader: View | Writer, workflow: int) -> dict[bytes, int]:
    """Returns the ids of a workflow's jobs by step name."""
    places = {keys.workflow_node(workflow, at): workflow + at for at in range(workflow_size(reader, workflow) or 0)}
    return {name: places[place] for place, name in reader.get_many(reader.tables.workflows, places)}
