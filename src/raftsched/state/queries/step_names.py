"""Reads the names by which people know a workflow's step: those of the workflow and of the step."""

from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.environment import Reader
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import get_declaration


class StepName(NamedTuple):
    """`workflow_name` is empty for a workflow without a name."""

    workflow: int
    workflow_name: str
    step: str

    @property
    def title(self) -> str:
        """Both names, as in "daily-import / prices" or "workflow 12 / prices"."""
        return f"{self.workflow_name or f'workflow {self.workflow}'} / {self.step}"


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
