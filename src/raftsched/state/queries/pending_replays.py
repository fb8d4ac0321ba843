"""Finds out whether a replay in progress may still unblock a job that is UPSTREAM_FAILED.

Such a job cannot meet its dependency rule because an upstream failed. If that upstream's dead letter is replayed and
succeeds, the job runs after all, so its state is not final yet.
"""

from collections import Counter

from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import JobRecord, last_execution_row
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Outcome, Wait

# The most dependency edges that one search reads. It reads each edge at most twice.
_MAX_EDGES = 10_000
_FAILED_REPLAY = (ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


def awaits_replay(view: View, job: JobRecord) -> bool:
    """Whether the job is an UPSTREAM_FAILED one-off whose rule can still be met if the replays upstream of it succeed.

    Only replays in progress count. The result is False if the search has to stop at _MAX_EDGES.
    """
    if job.row.state != rows.JOB_UPSTREAM_FAILED or job.wait is None or job.wait.recurring:
        return False
    first, edges = keys.pack_id(job.id), 0
    may_unblock: dict[bytes, bool] = {}
    path = [first]
    while path and edges < _MAX_EDGES:
        if path[-1] in may_unblock:
            path.pop()
            continue
        wait = Wait.unpack(view.get(view.tables.waits, path[-1]) or b"")
        outcomes = _outcomes(view, path[-1], wait)
        edges += wait.total
        is_final = {key: _is_final(view, key, outcome, may_unblock) for key, outcome in outcomes.items()}
        if unevaluated := [key for key, one in is_final.items() if one is None]:
            path += unevaluated
            continue
        ends = Counter(outcome.ended for key, outcome in outcomes.items() if is_final[key])
        succeeded, failed, skipped = ends[Ended.SUCCEEDED], ends[Ended.FAILED] + ends[Ended.MISSED], ends[Ended.SKIPPED]
        verdict = evaluate_rule(Rule(wait.rule), wait.total, succeeded=succeeded, failed=failed, skipped=skipped)
        may_unblock[path.pop()] = verdict is not Verdict.NEVER
    return may_unblock.get(first, False)


def _outcomes(view: View, packed_job: bytes, wait: Wait) -> dict[bytes, Outcome]:
    """Returns the upstreams' outcomes that have been propagated to the job, by upstream key."""
    prefix = packed_job + keys.NO_INSTANCE
    found = view.get_many(view.tables.waits, [prefix + key for key in id_columns.split_ids(wait.upstreams)])
    return {key.removeprefix(prefix): Outcome.unpack(value) for key, value in found}


def _is_final(view: View, upstream: bytes, outcome: Outcome, may_unblock: dict[bytes, bool]) -> bool | None:
    """Whether no replay in progress can change this outcome.

    Returns None if the upstream is UPSTREAM_FAILED itself, and `may_unblock` does not yet say whether a replay can
    unblock it.
    """
    job_row = job_table.get(view, upstream) if outcome.ended != Ended.SUCCEEDED else None
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return True
    if (execution_row := last_execution_row(view, job_row)) is not None:
        # An execution newer than the one that gave the outcome is a replay. It can still change the outcome even if it
        # has already succeeded, because a success reaches downstreams only in later log entries.
        is_newer = keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION]) > outcome.execution
        return not is_newer or execution_row[rows.EXECUTION_STATUS] in _FAILED_REPLAY
    own = view.get(view.tables.waits, upstream + keys.NO_INSTANCE)
    if own is None or outcome.ended != Ended.FAILED:
        return True
    if Instance.unpack(own).state != InstanceState.UNMET:
        return False
    return not may_unblock[upstream] if upstream in may_unblock else None
