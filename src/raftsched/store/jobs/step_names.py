"""Looks up the workflow name and the step name of a job that is a step of a workflow."""

from typing import NamedTuple

from raftsched.model.phrases import step_title
from raftsched.store import keys
from raftsched.store.environment import Reader, View
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import get_declaration, workflow_size


class StepName(NamedTuple):
    """A workflow's id and name, and the name of one of its steps. `workflow_name` is empty for an unnamed workflow."""

    workflow: int
    workflow_name: str
    step: str

    @property
    def title(self) -> str:
        return step_title(*self)


def step_name(reader: Reader, job: int) -> StepName | None:
    """Returns the job's names, or None if it is not a step or no longer exists.

    `reader` may be a view or the writer.
    """
    workflow_key = reader.get(reader.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW))
    if workflow_key is None:
        return None
    workflow = keys.unpack_id(workflow_key)
    step = reader.get(reader.tables.workflows, keys.workflow_node(workflow, job - workflow))
    if step is None:
        return None
    named = get_declaration(reader, declared_keys.workflow_name(workflow))
    return StepName(workflow, named.name if named is not None else "", step.decode())


def jobs_between_workflows(view: View, job: int) -> range:
    """Returns a range of job ids that contains no workflow step, so that a scan can skip their lookup in `step_name`.

    A workflow's steps have consecutive ids. The range reaches from the end of the last workflow that starts at or
    before `job` to the start of the next workflow.
    """
    cursor = view.cursor(view.tables.workflows)
    has_next = cursor.set_range(keys.pack_id(job + 1))
    end = keys.unpack_id(cursor.key()[: keys.ID_BYTES]) if has_next else keys.MAX_ID
    if not (cursor.prev() if has_next else cursor.last()):
        return range(end)
    workflow = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
    return range(workflow + (workflow_size(view, workflow) or 0), end)
