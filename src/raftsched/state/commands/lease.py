"""Applies Lease, which grants ready executions to a worker's session as one block under one fencing token.

The ready queue chooses the executions by priority, tenant fairness and limits. This module bounds the block's size,
ends executions that may no longer start, and writes the lease. Suspects, which are executions whose workers have
crashed repeatedly, come from separate ready queues, so that a worker gets only a few of them at once.
"""

from collections.abc import Callable, Sequence

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState
from raftsched.model.limits import SESSION_QUEUES_MAX
from raftsched.model.suspicion import ALONE
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Leased
from raftsched.state.rules import traces
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.dependencies import upstreams
from raftsched.state.rules.executions import failures, lease_blocks, notes
from raftsched.state.rules.executions.transitions import LEASE, is_in
from raftsched.state.rules.metrics import event_counters
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.row_budget import Budget
from raftsched.state.rules.stopping.cancellation import end_as_cancelled
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.state.scheduler.selection import Selection
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions import family_walks
from raftsched.store.executions.batch import ExecutionBatch

# The most executions that one command leases. More would delay the commands behind it in the log.
MAX_EXECUTIONS = 4_000
_MAX_EXECUTIONS_BEFORE_LEVEL_4 = 2_000
# The most executions in one block that have progress from an earlier attempt. That keeps its message within the 8 MiB
# of progress that the worker protocol allows.
MAX_WITH_PROGRESS = 2_000
# What a selection costs of the command's budget, if all its executions are ended instead of leased.
_SELECTION_ROWS = 25

# A filter for executions that were taken from the ready queue. It gets their keys and rows, ends the executions that
# may no longer start, and returns the keys and rows of the others.
Check = Callable[[ApplyContext, Sequence[bytes], Sequence[bytes]], tuple[list[bytes], list[bytes]]]


def apply_lease(context: ApplyContext, command: command_pb2.Lease) -> Leased:
    """Leases a block of executions. The result is empty if the session is not open or nothing is ready.

    It is also empty on every node but the proposer, which alone sends the block to the worker.
    """
    if command.session not in context.sessions:
        return nothing(context, command.session)
    for buckets in context.limits.buckets:
        if buckets.empty:
            context.limits_eased(buckets.refill(context.now_ms, MAX_EXECUTIONS))
    queues, budget = asked_queues(context, command), Budget(context.writer)
    for ready, max_size in sources(context, command.session):
        # A taken execution that may no longer start, for example because its job was cancelled, is ended instead of
        # leased. If none is left, the loop takes more. A concurrency limit may admit only one at a time, so each ended
        # execution would otherwise cost a whole command.
        while not budget.is_spent and (chosen := _take(context, command, ready, queues, min(command.limit, max_size))):
            selection, found = chosen
            if len(taken := _startable(context, found)) < len(found):
                ready.limits_eased(list(selection.allowance.spent))
            if taken:
                context.executions.write(_leased(context, command.session, taken))
                return grant(context, command.session, taken)
            context.writer.written_rows += _SELECTION_ROWS
    return nothing(context, command.session)


def nothing(context: ApplyContext, session: int) -> Leased:
    return Leased(session, context.token, (), (), (), (), ())


def asked_queues(context: ApplyContext, command: command_pb2.Lease) -> list[int]:
    """Returns the ids of the command's queues that exist and are not paused, in order."""
    names = [name for name in command.queues[:SESSION_QUEUES_MAX] if name not in context.queues.pauses]
    return list(dict.fromkeys(queue for queue in map(context.catalog.find_queue, names) if queue is not None))


def leasable_from_ms(context: ApplyContext, session: int, queue: str) -> int | None:
    """Returns when to propose a Lease for this session and queue: 0 for now, None if no time is known."""
    if session not in context.sessions:
        return None
    offered = [ready for ready, _ in sources(context, session)]
    if context.suspects.is_reserved_for_suspect(session, context.now_ms):
        offered = [ready for ready in offered if ready.suspicion == ALONE]
    times_ms = [ready.leasable_from_ms(queue, context.worker_groups.handlers_of(session)) for ready in offered]
    return min((time_ms for time_ms in times_ms if time_ms is not None), default=None)


def sources(context: ApplyContext, session: int) -> list[tuple[ReadyQueue, int]]:
    """Returns the ready queues that the session may lease from, suspects first, each with its maximum block size.

    There are none while the session has leased a suspect that must run alone on its worker.
    """
    if context.suspects.runs_alone(session):
        return []
    suspects = context.suspects.offers(session, context.now_ms) if context.suspects else ()
    max_size = MAX_EXECUTIONS if context.level >= levels.LEVEL_4 else _MAX_EXECUTIONS_BEFORE_LEVEL_4
    return [*suspects, (context.ready, max_size)]


def checks_for(context: ApplyContext, taken: ExecutionBatch) -> list[Check]:
    """Returns the checks that these executions need, which are usually none.

    An execution may not start if its job or an ancestor was cancelled, or if it has exceeded the job's `start_deadline`
    or `max_elapsed` (the limit on the total time of its attempts and retries).
    """
    found = context.catalog.columns(taken["profile"]).counts
    checks: list[Check] = [_without_cancelled] if context.cancelling else []
    if family_walks.any_exists(context.writer):
        checks.append(cancelling.without_cancelled)
    if any(traits.max_elapsed_ms for traits in found):
        checks.append(failures.without_late)
    if any(traits.start_deadline_ms for traits in found):
        checks.append(start_deadline.without_expired)
    return checks


def _startable(context: ApplyContext, taken: ExecutionBatch) -> ExecutionBatch:
    """Returns the executions that may still start, and ends the others."""
    for check in checks_for(context, taken):
        kept, _ = check(context, taken.execution_keys(), taken.rows())
        if len(kept) < len(taken):
            taken = _fetch(context, arrays.unpack(b"".join(kept)))
    return taken


def _take(
    context: ApplyContext, command: command_pb2.Lease, ready: ReadyQueue, queues: Sequence[int], limit: int
) -> tuple[Selection, ExecutionBatch] | None:
    """Takes up to `limit` executions from the ready queue, or fewer if their payloads are too large."""
    handlers, payload_bytes_limit = context.worker_groups.handlers_of(command.session), command.payload_bytes_limit
    while (selection := ready.select(queues, limit, handlers)).parts:
        found = _fetch(context, selection.ids())
        if count_fitting(context, found, payload_bytes_limit) == len(found):
            ready.take(selection)
            return selection, found
        # The selection is repeated with a smaller size, so that every priority and tenant gets its fair part of the
        # block. Cutting it off would make the tenant with the newest executions wait until all others had none left.
        by_turn = _fetch(context, selection.ids_by_turn())
        limit = count_fitting(context, by_turn, payload_bytes_limit)
        ready.put_back(selection, by_turn["profile"])
    return None


def _fetch(context: ApplyContext, selected: Sequence[int] | Ints) -> ExecutionBatch:
    found = context.executions.read(arrays.ints(selected))
    if not arrays.all_true(is_in(found, LEASE)):
        raise ImpossibleState("an execution is in the ready queue though it is not PENDING")
    return found


def count_fitting(context: ApplyContext, found: ExecutionBatch, payload_bytes_limit: int) -> int:
    """Returns how many executions, from the first on, fit into one block.

    The block's message carries each execution's payload, its last progress and, for a dependent job, the outcomes of
    its upstreams.
    """
    fitting, sizes = len(found), found.payload_bytes
    if fitting > MAX_WITH_PROGRESS and (with_progress := notes.progress_of(context, ids := found.ids.tolist())):
        fitting = _count_within(MAX_WITH_PROGRESS, arrays.ints([one in with_progress for one in ids]))
    if upstreams.any_depends(context, found):
        counts = arrays.ints(upstreams.count_each(context, found))
        fitting = min(fitting, _count_within(upstreams.MAX_AT_ONCE, counts))
        sizes = sizes + upstreams.BYTES_EACH * counts
    return min(fitting, _count_within(payload_bytes_limit, sizes)) if payload_bytes_limit else fitting


def _count_within(limit: int, sizes: Ints) -> int:
    """Returns how many leading sizes fit within the limit. The first always fits, or it could never be leased."""
    return int(np.count_nonzero(sizes.cumsum() <= limit)) or 1


def _without_cancelled(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> tuple[list[bytes], list[bytes]]:
    """Cancels the executions whose job was cancelled, and returns the keys and rows of the others."""
    kept: list[tuple[bytes, bytes]] = []
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        if execution_row[rows.EXECUTION_JOB] in context.cancelling:
            end_as_cancelled(context, execution_key, execution_row)
        else:
            kept.append((execution_key, execution_row))
    return [execution_key for execution_key, _ in kept], [execution_row for _, execution_row in kept]


def _leased(context: ApplyContext, session: int, taken: ExecutionBatch) -> ExecutionBatch:
    """Returns the executions as they are at the start of their next attempt."""
    return taken.changed(
        status=ExecutionState.LEASED,
        attempt=taken["failures"] + 1,
        session=session,
        token=context.token,
        leased_ms=context.now_ms,
        started_ms=0,
        ended_ms=0,
    )


def grant(context: ApplyContext, session: int, taken: ExecutionBatch) -> Leased:
    """Stores the lease block, and builds the result for the worker. `taken` has the records from before the lease."""
    lease_blocks.add(context, session, taken)
    context.suspects.count_leased(session, taken.first("suspicion"), len(taken))
    if not context.is_own:
        return nothing(context, session)
    event_counters.leased(context, taken)
    executions, profiles = tuple(taken.ids.tolist()), tuple(taken["profile"].tolist())
    kinds, kind_indexes = context.catalog.kinds(taken["profile"])
    return Leased(
        session=session,
        token=context.token,
        executions=executions,
        jobs=tuple(taken["job"].tolist()),
        scheduled_for_ms=tuple(taken["scheduled_for_ms"].tolist()),
        attempts=(taken["failures"] + 1).tolist(),
        profiles=profiles,
        kinds=kinds,
        kind_indexes=kind_indexes,
        traces=traces.of_block(context, taken),
        progress=notes.progress_of(context, executions),
        payloads=_payloads(context, taken) if np.count_nonzero(taken.payload_bytes) else (),
        upstreams=upstreams.of_executions(context, taken) if upstreams.any_depends(context, taken) else (),
    )


def _payloads(context: ApplyContext, taken: ExecutionBatch) -> list[bytes]:
    writer, tables = context.writer, context.tables
    with context.prefetcher.batch("payloads", taken["job"]):
        payloads = [payload or b"" for payload in writer.get_each(tables.payloads, taken.job_keys())]
    for at in (taken.causes & rows.OWN_PAYLOAD).nonzero()[0].tolist():
        (payloads[at],) = writer.get_all(tables.execution_payloads, [keys.pack_id(taken.ids.item(at))])
    return payloads
