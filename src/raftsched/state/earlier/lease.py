"""Applies Lease as cluster levels 1 to 3 do, on segments and row groups. commands/lease.py has the rules."""

from collections import Counter
from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.granting import results_of
from raftsched.state.commands.lease import Check, asked_queues, checks_for, measure, nothing, sources
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.scheduler.migration import lanes_of
from raftsched.state.earlier.scheduler.ready import ReadyLanes
from raftsched.state.results import Leased
from raftsched.state.rules.executions import notes
from raftsched.state.rules.executions.lease_blocks import NewLeaseBlock
from raftsched.state.rules.executions.transitions import LEASE
from raftsched.state.rules.row_budget import Budget
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.earlier import groups
from raftsched.store.earlier.groups import Group
from raftsched.store.earlier.migration import groups_of
from raftsched.store.executions.batch import ExecutionBatch

_MAX_EXECUTIONS = 2_000
_PENDING = int(ExecutionState.PENDING)
_LEASED = LEASE[_PENDING]


def apply_lease(context: ApplyContext, command: command_pb2.Lease) -> Leased:
    """Leases a lease block of executions. The result is empty if the session is not open or nothing is ready.

    It is also empty on every node but the proposer, which alone sends the block to the worker.
    """
    if command.session not in context.sessions:
        return nothing(context, command.session)
    asked = asked_queues(context, command)
    budget = Budget(context.writer)
    groups_of(context.executions).begin_lease()
    taken: list[Group] = []
    for ready, max_size in sources(context, command.session):
        limit = min(command.limit, max_size if ready.suspicion else _MAX_EXECUTIONS)
        while not taken and not budget.is_spent:
            found = _take(context, command, lanes_of(context.ready_for(ready.suspicion)), asked, limit)
            if not found:
                break
            # A taken execution that may no longer start, for example because its job was cancelled, is ended instead of
            # leased. If none is left, the loop takes more. A concurrency limit may admit only one at a time, so each
            # ended execution would otherwise cost a whole command.
            taken = _startable(context, found)
    if not taken:
        return nothing(context, command.session)
    lease = id_columns.pack_ids((command.session, context.token, context.now_ms)) + _LEASED
    groups_of(context.executions).put_groups(sorted([one.leased(lease) for one in taken], key=lambda one: one.ids[0]))
    batch = groups.as_batch(taken)
    block = NewLeaseBlock(command.session, context.token, slice(len(batch)))
    _add_lease_block(context, command.session, batch)
    if not context.is_own:
        return nothing(context, command.session)
    return results_of(context, batch, [block], notes.progress_of(context, batch.ids))[0]


def _add_lease_block(context: ApplyContext, session: int, leased: ExecutionBatch) -> None:
    """Like `lease_blocks.add`, but lists and charges the profiles in order of first appearance."""
    writer, tables, now_ms = context.writer, context.tables, context.now_ms
    columns, counts = context.catalog.columns(leased["profile"]), Counter(leased["profile"].tolist())
    timeouts_ms = tuple(sorted({traits.run_timeout_ms for traits in columns.counts} - {0}))
    row = rows.LeaseRow(now_ms, timeouts_ms, arrays.pack(leased.ids), counts)
    writer.put(tables.leases, keys.lease(session, context.token), row.pack())
    for timeout_ms in timeouts_ms:
        key = keys.deadline(keys.RUN_TIMEOUT, now_ms + timeout_ms, session, context.token)
        writer.put(tables.deadlines, key, keys.pack_id(timeout_ms))
    context.suspects.count_leased(session, leased.first("suspicion"), len(leased))
    context.occupancy.add_leased(session, context.token, len(leased))
    context.state.leased += len(leased)
    context.queues.count_block(Flow.LEASED, columns.counts)
    context.limits.acquire_by_profile(columns, counts, now_ms)


def _startable(context: ApplyContext, taken: list[Group]) -> list[Group]:
    for check in checks_for(context, groups.as_batch(taken)):
        taken = _filter(context, taken, check)
    return taken


def _take(
    context: ApplyContext, command: command_pb2.Lease, ready: ReadyLanes, queues: Sequence[int], limit: int
) -> list[Group]:
    """Takes up to `limit` executions from the ready queue, or fewer if their payloads are too large."""
    handlers, payload_bytes_limit = context.worker_groups.handlers_of(command.session), command.payload_bytes_limit
    selection = ready.select(queues, limit, context.limits, context.now_ms, handlers)
    found = _fetch(context, selection.ids())
    if _count_fitting(context, found, payload_bytes_limit) < groups.count(found):
        # Not all executions fit, so their payloads are summed again in round-robin order of the tenants. Filling the
        # block in order of age would make the tenant with the newest executions wait until all others had none left.
        fitting = _count_fitting(context, _fetch(context, selection.ids_by_lane()), payload_bytes_limit)
        # The selection is repeated with the smaller size, so that every tenant gets its fair part of the lease block.
        selection = ready.select(queues, fitting, context.limits, context.now_ms, handlers)
        selection.cut(_count_fitting(context, _fetch(context, selection.ids_by_lane()), payload_bytes_limit))
        found = _fetch(context, selection.ids())
    ready.take(selection)
    return found


def _fetch(context: ApplyContext, selected: Sequence[int]) -> list[Group]:
    found = list(groups_of(context.executions).gather(selected, to_lease=True))
    if groups.count(found) != len(selected):
        raise ImpossibleState("an execution is in the ready queue though it does not exist")
    if any(one.status != _PENDING for one in found):
        raise ImpossibleState("an execution is in the ready queue though it is not PENDING")
    return found


def _count_fitting(context: ApplyContext, found: Sequence[Group], payload_bytes_limit: int) -> int:
    return measure(context, groups.as_batch(found), payload_bytes_limit).fitting


def _filter(context: ApplyContext, taken: Sequence[Group], check: Check) -> list[Group]:
    execution_keys, execution_rows = groups.numbers(taken), groups.rows_of(taken)
    kept, _ = check(context, execution_keys, execution_rows)
    if len(kept) == len(execution_keys):
        return list(taken)
    return _fetch(context, id_columns.unpack_ids(b"".join(kept)))
