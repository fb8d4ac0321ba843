"""Refuses a change of a job's payload that would reach an old unfinished execution.

The state machine gives each unfinished execution a copy of the old payload, but a command searches only the job's
newest HISTORY_SEARCH_MAX executions. The search for older ones is unbounded, so it runs here, on a thread.
"""

from itertools import islice

from raftsched.model import limits
from raftsched.model.errors import JobStateForbids
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.search import executions
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.v1 import execution_pb2, job_pb2

# The executions that are left to the command. The rest of its search is a margin for those that fire in the meantime.
RECENT_EXECUTIONS = limits.HISTORY_SEARCH_MAX - 100
_UNFINISHED = [f"EXECUTION_STATE_{state.name}" for state in ExecutionState if state not in TERMINAL]


def check_payload_change(view: View, job: JobRecord) -> None:
    """Raises JobStateForbids if an unfinished execution before the recent ones uses the job's payload."""
    is_unlimited = job.profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW and not job.profile.overlap_limit
    was_unlimited = view.get(view.tables.extras, keys.extra(keys.pack_id(job.id), keys.EXTRA_UNSEARCHED)) is not None
    if not (is_unlimited or was_unlimited):
        # The state machine finds all unfinished executions of such a job without a search.
        return
    older = islice(executions.chain(view, job.id, job.row.last_execution), RECENT_EXECUTIONS, None)
    if (newest := next(older, None)) is None:
        return
    wanted = execution_pb2.ExecutionFilter(namespace=job.profile.namespace, job_id=job.id, states=_UNFINISHED)
    for _, _, found in executions.by_index(view, wanted, newest[0]):
        view.pace.give_way()
        if found and not found[1][rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
            raise JobStateForbids(
                f"execution {found[0]} still needs the old payload, and is not among the job's newest "
                f"{RECENT_EXECUTIONS}; cancel it or wait for it to finish",
                job=str(job.id),
            )
