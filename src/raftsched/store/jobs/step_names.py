"""Reads the names by which people know a workflow's step: those of the workflow and of the step."""

from typing import NamedTuple

from raftsched.model.phrases import step_title
from raftsched.store import keys
from raftsched.store.environment import Reader, View
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import get_declaration, workflow_size


class StepName(NamedTuple):
    """`workflow_name` is empty for a workflow without a name."""

    workflow: int
    workflow_name: str
    step: str

    @property
    def title(self) -> str:
        return step_title(*self)


def step_name(reader: Reader, job: int) -> StepName | None:
    """None for a job that is no step, or is gone. Commands may pass their writer."""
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
    """Ids of jobs that are no steps, from the end of the last workflow that begins up to `job` to the next workflow."""
    cursor = view.cursor(view.tables.workflows)
    has_next = cursor.set_range(keys.pack_id(job + 1))
    end = keys.unpack_id(cursor.key()[: keys.ID_BYTES]) if has_next else keys.MAX_ID
    if not (cursor.prev() if has_next else cursor.last()):
        return range(end)
    workflow = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
    return range(workflow + (workflow_size(view, workflow) or 0), end)
