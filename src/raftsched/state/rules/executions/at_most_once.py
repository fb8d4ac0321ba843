"""Decides whether a leased execution of a job with `at_most_once` may have begun.

A worker claims the start before it calls the handler, which makes the execution RUNNING (commands/dedup.py). Some
workers make no claims, so each of their leases may have begun.

Invariant: an attempt that may have begun is never leased again, unless its worker releases it as not begun.

| the lease ends because                        | if the attempt may have begun                 | otherwise   |
|-----------------------------------------------|-----------------------------------------------|-------------|
| the session expires                           | it stays leased for the job's grace time      | is released |
| that time is over, the session is closed, or  | it becomes a dead letter of the class         | is released |
| a heartbeat omits the lease                   | OUTCOME_UNKNOWN_CLASS                         |             |
| of a snooze                                   | the attempt has failed                        | is snoozed  |
"""

# A run that starts at most once has a longer lease. Its worker's session stays open, so the run keeps its overlap
# policy, keys and limits by the rules for any lease. At the end of the grace time the worker stops the run, although it
# might still finish. Otherwise the job's next run could start beside it on another worker.
#
# For Celery's tasks, the grace time belongs to the session instead of the job. Only the worker knows whether a task may
# run again, and only a worker that claims its starts can use a grace time. So it also covers the jobs of earlier
# senders.

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.transitions import is_in
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions import dedup_rows
from raftsched.store.executions.batch import ExecutionBatch


def graces_ms(context: ApplyContext, leased: ExecutionBatch) -> Ints | None:
    """Returns each execution's grace time, which is 0 for an ordinary one; None if they are all ordinary."""
    columns = context.catalog.columns(leased["profile"])
    if not any(traits.at_most_once_grace_ms for traits in columns.counts):
        return None
    return columns.each(lambda traits: traits.at_most_once_grace_ms)


def have_begun(context: ApplyContext, leased: ExecutionBatch) -> Mask:
    """Returns which executions start at most once and may have begun. Their sessions must be open."""
    if (graces := graces_ms(context, leased)) is None:
        return np.zeros(len(leased), np.bool_)
    sessions = leased["session"]
    without_claims = [one for one in arrays.distinct(sessions).tolist() if not context.sessions[one].claims_starts]
    return (graces > 0) & (is_in(leased, [ExecutionState.RUNNING]) | np.isin(sessions, without_claims))


def applies_to(context: ApplyContext, execution_row: bytes) -> bool:
    return context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).at_most_once_grace_ms > 0


def is_enforced_by_worker(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> bool:
    """Whether only the leased execution's task has `at_most_once`, as its start record shows (rule W63)."""
    profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).message
    if context.level < levels.LONG_RETRIES or not profile.takes_task_limits:
        return False
    # A new step may have reset the number since the claim. The record of the first attempt then stands in.
    claims = [
        command_pb2.ClaimKey(namespace=profile.namespace, key=f"{keys.unpack_id(execution_key)}/attempt/{number}")
        for number in (1, rows.ExecutionRow.unpack(execution_row).attempt)
    ]
    records = dedup_rows.read_without_results(context.writer, dedup_rows.places_of(context.writer, claims))
    return any(record.is_start for record in records.values())


def unknown_outcome_error(context: ApplyContext, execution_row: bytes) -> str:
    session, _ = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    return (
        "outcome unknown: its worker died or was cut off after the run had begun, and has not reported how it ended."
        f"\nThe work may be done, partly done or not done. Check on {context.sessions[session].worker} before a replay."
    )
