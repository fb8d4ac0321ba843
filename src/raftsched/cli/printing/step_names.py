"""The names under which the command line shows workflows' steps."""

from raftsched.client import Execution, FailedStep, Job
from raftsched.model.phrases import step_title


def step_of(one: Job | Execution | FailedStep) -> str:
    """Returns "daily-import / prices"; empty outside a workflow."""
    return step_title(one.workflow_id, one.workflow_name, one.step)
