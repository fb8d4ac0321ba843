"""Checks the alerts about commands that have succeeded, but have written to standard error."""

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.machine import Machine
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from tests.sim.world.timeline import Violation


def has_warning(handler: str, execution: int) -> bool:
    """Whether a simulated worker reports standard error with this execution's success."""
    return handler == SHELL_HANDLER and execution % 3 != 0


def warning_of(execution: int) -> str:
    """Returns one line. repeat_watch.py relies on its form."""
    return f"{('dump: error', 'dump: slow', 'dump: busy', 'dump: idle')[execution % 4]} in run {execution}"


class WarningWatch:
    """A job's newest success must resolve the alert of any earlier one, and have an alert if it has a warning."""

    def __init__(self) -> None:
        # The id of each job's newest successful execution.
        self._newest: dict[int, int] = {}

    def succeeded(self, machine: Machine, successes: list[tuple[int, int]]) -> None:
        """Takes the execution and the job of each success in the latest entry. Raises Violation."""
        for execution, job in sorted(successes, reverse=True):
            if execution > self._newest.get(job, 0):
                self._newest[job] = execution
                _check(machine, execution, keys.pack_id(job))


def _check(machine: Machine, execution: int, packed_job: bytes) -> None:
    job_row = job_table.get(machine.view(), packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return
    alert = machine.alerts.warnings.get(packed_job)
    if alert is not None and alert.execution_id < execution:
        raise Violation(f"alert {alert.id} has outlasted the later success {execution}")
    if alert is None and has_warning(machine.profile(rows.number_at(job_row, rows.JOB_PROFILE)).handler, execution):
        raise Violation(f"execution {execution} has written to standard error without an alert")
