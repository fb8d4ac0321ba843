"""Keeps the session of a silent worker open for its runs that have a grace time.

A run has the grace time of its job, if that starts at most once, and otherwise the `run_grace_ms` of its session.

When a session with such runs expires, it loses all other leases (sessions.py), and becomes *absent*. An absent session
is in no worker group, and is leased nothing. Its runs stay leased, so they keep their overlap policy, keys and limits,
each until the session's expiry plus its own grace time. The worker stops a run that starts at most once at least one
TTL before that (rule W55). Any other run is then lost like an ordinary one, and leased again.

A heartbeat ends the absence. The worker may have missed orders to stop, and may have outcomes to report from before a
run timeout. So the orders are repeated, and the timeouts wait for one more TTL.
"""

import numpy as np

from raftsched.model.limits import STOP_WAIT_MAX_MS
from raftsched.state.commands import run_timeouts
from raftsched.state.context import ApplyContext
from raftsched.state.results import LeaseEnded
from raftsched.state.rules.executions import at_most_once, lease_blocks
from raftsched.store import id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import key_holders
from raftsched.store.jobs.key_holders import StoppingHandler
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED


def graces_ms(context: ApplyContext, row: rows.SessionRow, leased: ExecutionBatch) -> Ints | None:
    """Returns the grace time of each of a session's executions, or 0; None if none of them has any."""
    of_jobs = at_most_once.graces_ms(context, leased)
    if not row.run_grace_ms:
        return of_jobs
    of_session = np.full(len(leased), row.run_grace_ms, np.int64)
    return of_session if of_jobs is None else np.where(of_jobs > 0, of_jobs, of_session)


def remaining_grace_ms(context: ApplyContext, row: rows.SessionRow, handler: StoppingHandler) -> int:
    """Returns the grace time for which a stopping handler of an expired session keeps its places, or 0.

    A worker that was already silent at the order to stop has not got it, and lets the run continue.
    """
    if not handler.profile or handler.until_ms - STOP_WAIT_MAX_MS < row.renewed_ms:
        return 0
    grace_ms = context.catalog.by_id([handler.profile])[0].at_most_once_grace_ms or row.run_grace_ms
    return grace_ms if context.now_ms < row.expiry_ms + grace_ms else 0


def on_return(context: ApplyContext, session: int) -> None:
    """Call it when a heartbeat has renewed an absent session."""
    notices, ttl_ms = context.effects.leases_ended, context.sessions[session].ttl_ms
    for key in lease_blocks.of_session(context, session):
        if (block := lease_blocks.find(context, key)) is None:
            continue
        _, token = keys.unpack_pair(key)
        run_timeouts.restart(context, session, token, block, context.now_ms + ttl_ms)
        execution_keys = id_columns.split_ids(block.executions)
        each = zip(execution_keys, context.executions.get_all(execution_keys), strict=True)
        if cancelled := [keys.unpack_id(one) for one, row in each if row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED]:
            notices.append(LeaseEnded(session, token, cancelled, CANCEL_REASON_REQUESTED))
    for one in list(key_holders.handlers(context.writer, session)):
        key_holders.put(context.writer, one._replace(until_ms=context.now_ms + STOP_WAIT_MAX_MS).rows())
        notices.append(LeaseEnded.repeated_for(one))
