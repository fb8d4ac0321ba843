"""Formats the name of a workflow step for the tables of jobs, executions and failures."""

from raftsched.client import Execution, FailedStep, Job
from raftsched.model.phrases import step_title


def step_of(one: Job | Execution | FailedStep) -> str:
    """Returns "workflow / step", such as "daily-import / prices", or "" for a job outside a workflow."""
    return step_title(one.workflow_id, one.workflow_name, one.step)
