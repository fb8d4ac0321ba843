"""Finds the task of a failed execution, and with it the failure group (model/failure_groups.py)."""

from raftsched.model.command_programs import programs_of
from raftsched.model.failure_groups import (
    FailureGroup,
    Task,
    earlier_group_of,
    group_of,
    is_minor,
    is_silent_exit,
    minor_group,
)
from raftsched.model.handler_sets import CRONTAB_SOURCE_LABEL, DECLARED_AS_LABEL, SHELL_HANDLER
from raftsched.model.main_program import shortened
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.contents import place_of_payload
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.failures import Failure, failure_of
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.jobs.shell_commands import PAYLOAD_BYTES, command_in, command_of_job, payload_digest
from raftsched.store.jobs.step_names import step_name
from raftsched.store.meta import meta_keys


class Grouper:
    """Groups the failures of one view.

    A group can be replayed as a whole, so it must not have two different crontab lines. A line is grouped by its whole
    payload, on all hosts. Only the minor failures share one group, whose replay is refused unless it names a job.
    """

    def __init__(self, view: View) -> None:
        self._view = view

    def group(self, execution: int, execution_row: bytes, failure: Failure) -> FailureGroup:
        task = self._task(execution, execution_row, has_lines=True)
        if task.source != "line":
            return group_of(task, failure.error_class, failure.error)
        if is_minor(task.name, failure.error):
            return minor_group(task.namespace)
        task = task._replace(variant=payload_digest(self._view, rows.number_at(execution_row, rows.EXECUTION_JOB)))
        return group_of(task, failure.error_class, failure.error)

    def is_in(self, group: str, execution: int, execution_row: bytes, failure: Failure) -> bool:
        """The ids of earlier releases keep their meaning, because a stored bulk action may still have one."""
        if self.group(execution, execution_row, failure).id == group:
            return True
        of_job = group_of(self._task(execution, execution_row, has_lines=False), failure.error_class, failure.error)
        if group in (of_job.id, earlier_group_of(failure.error_class, failure.error).id):
            return True
        return group == self._id_by_command(execution, execution_row, failure)

    def public_task(self, execution: int, execution_row: bytes) -> str:
        task = self._task(execution, execution_row, has_lines=True)
        return shortened(task.command or task.name) if task.source in ("line", "program") else task.name

    def _id_by_command(self, execution: int, execution_row: bytes, failure: Failure) -> str | None:
        task = self._task(execution, execution_row, has_lines=True)
        if task.source != "line":
            return None
        if is_silent_exit(task.name, failure.error):
            return minor_group(task.namespace).id
        return group_of(task, failure.error_class, failure.error).id

    def _task(self, execution: int, execution_row: bytes, *, has_lines: bool) -> Task:
        view = self._view
        profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
        if profile.handler != SHELL_HANDLER:
            return Task(profile.namespace, profile.handler)
        packed_job = execution_row[rows.EXECUTION_JOB]
        job = keys.unpack_id(packed_job)
        if job_row := job_table.get(view, packed_job):
            decoded = rows.JobRow.unpack(job_row)
            if declared := decoded.labels.get(DECLARED_AS_LABEL):
                return Task(profile.namespace, declared, "declaration")
            if has_lines and CRONTAB_SOURCE_LABEL in decoded.labels and (line := command_of_job(view, job)):
                return Task(profile.namespace, line, "line")
            if step := step_name(view, job):
                return Task(profile.namespace, step.title, "step")
            if is_recurring(view, packed_job, job_row):
                return Task(profile.namespace, decoded.name or f"job {job}", "job")
        start = view.get_part(*place_of_payload(view, execution, execution_row), 0, PAYLOAD_BYTES)
        command = command_in(start or b"")
        return Task(profile.namespace, programs_of(command) or f"job {job}", "program", command)


def failure_group_of(view: View, execution: int, execution_row: bytes) -> FailureGroup | None:
    """Returns the group of the execution's last error; None if it has never failed."""
    failure = failure_of(view, execution, execution_row)
    return failure and Grouper(view).group(execution, execution_row, failure)


def public_task(view: View, execution: int, execution_row: bytes) -> str:
    """Returns the task of the execution's failure group, without the arguments of a command."""
    return Grouper(view).public_task(execution, execution_row)


def own_group_id(view: View, execution: int, execution_row: bytes, group: FailureGroup) -> str:
    """Returns Execution.failure_group. One that an earlier release grouped by its error alone keeps that id."""
    last_earlier = int.from_bytes(view.get(view.tables.meta, meta_keys.META_LAST_GROUPED_BY_ERROR) or b"")
    if execution <= last_earlier and (failure := failure_of(view, execution, execution_row)):
        return earlier_group_of(failure.error_class, failure.error).id
    return group.id
