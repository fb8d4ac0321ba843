"""Checks that a recurring job has a standing after a dead letter or a cancel, and none after a success."""

from collections import defaultdict

from raftsched.model import levels
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.machine import Machine
from raftsched.state.memory.standings import is_repeat
from raftsched.store import rows
from raftsched.store.jobs import job_table, standing_rows
from raftsched.store.jobs.dependency_rows import is_recurring
from tests.sim.world.timeline import Violation


class StandingWatch:
    def __init__(self) -> None:
        # For each job, whether its executions that have ended in this entry were successes. None stands for the rest.
        self._outcomes: defaultdict[bytes, set[bool | None]] = defaultdict(set)

    def status_changed(self, execution_row: bytes) -> None:
        if (status := execution_row[rows.EXECUTION_STATUS]) in (*TERMINAL, ExecutionState.FAILED):
            outcome = (
                None
                if is_repeat(execution_row) or status == ExecutionState.FAILED
                else status == ExecutionState.SUCCEEDED
            )
            self._outcomes[execution_row[rows.EXECUTION_JOB]].add(outcome)

    def entry_applied(self, machine: Machine) -> None:
        """Raises Violation."""
        view = machine.view()
        for packed_job, outcomes in self._outcomes.items() if machine.level >= levels.STORED_STANDINGS else ():
            job_row = job_table.get(view, packed_job)
            has_standing = standing_rows.get(view, packed_job) is not None
            if job_row and is_recurring(view, packed_job, job_row) and outcomes == {has_standing}:
                raise Violation(f"job {packed_job.hex()} has the wrong standing after the outcome {outcomes}")
        self._outcomes.clear()
