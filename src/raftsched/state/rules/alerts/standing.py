"""Finds an unresolved failure of a job."""

from raftsched.model import alerts
from raftsched.model.limits import REPLAY_MAX_EXECUTIONS
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.memory import job_history
from raftsched.store import keys, rows
from raftsched.store.executions.table import Reads
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import Alert

# Bounds on the search for an unresolved failure. The search reads more executions than one command can replay or
# discard, and stops early after MAX_SUCCESSES successes.
MAX_EXAMINED = 2 * REPLAY_MAX_EXECUTIONS
MAX_SUCCESSES = 16


def _find_unresolved_failure(reads: Reads, alert: Alert, job_row: bytes) -> tuple[int, rows.ExecutionRow] | None:
    """Returns the id and row of a failed execution that keeps the alert open, or None. From level 3 on.

    Searches the job's history backwards, first from the newest execution. A second search starts at the alert's
    execution, or where the first search stopped if that is older.
    """
    raised_ms, successes = alerts.ms_of(alert.raise_time), 0
    below = keys.MAX_ID
    for newest in (rows.number_at(job_row, rows.JOB_LAST_EXECUTION), alert.execution_id):
        start = min(newest, below)
        for below, execution in job_history.newest_first(reads, keys.pack_id(alert.job_id), start, MAX_EXAMINED):
            # A failure that is older than a success still counts if it became final after the alert was raised.
            if _is_unresolved(alert, execution) and (not successes or execution.changed_ms >= raised_ms):
                return below, execution
            successes += job_history.is_fresh_success(execution)
            if successes == MAX_SUCCESSES:
                return None
    return None


def _is_unresolved(alert: Alert, execution: rows.ExecutionRow) -> bool:
    if execution.status == ExecutionState.DEAD_LETTER:
        return not execution.replayed_as
    is_retried = bool(execution.failures) and execution.status not in TERMINAL
    return is_retried and alert.kind == alert_pb2.ALERT_KIND_REPEATED_FAILURES
