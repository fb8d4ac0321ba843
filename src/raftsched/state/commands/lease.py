"""Applies Lease, which grants ready executions to a worker's session as one block under one fencing token.

The ready queue chooses the executions by priority, tenant fairness and limits. This module bounds the block's size,
ends executions that may no longer start, and writes the lease. Suspects, which are executions whose workers have
crashed repeatedly, come from separate ready queues, so that a worker gets only a few of them at once.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate, chain

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.model.limits import SESSION_QUEUES_MAX
from raftsched.model.suspicion import ALONE
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Leased
from raftsched.state.rules import traces
from raftsched.state.rules.dependencies import upstreams
from raftsched.state.rules.executions import failures, lease_blocks, notes
from raftsched.state.rules.executions.transitions import LEASE
from raftsched.state.rules.metrics import event_counters
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.row_budget import Budget
from raftsched.state.rules.stopping.cancellation import end_as_cancelled
from raftsched.state.scheduler.ready import ReadyLanes
from raftsched.store import id_columns, rows
from raftsched.store.earlier import groups
from raftsched.store.earlier.groups import Group

# The most executions that one command leases. More would delay the commands behind it in the log.
MAX_EXECUTIONS = 2_000

_PENDING = int(ExecutionState.PENDING)
_LEASED = LEASE[_PENDING]
# A filter for executions that were taken from the ready queue. It gets their keys and rows, ends the executions that
# may no longer start, and returns the keys and rows of the others.
Check = Callable[[ApplyContext, Sequence[bytes], Sequence[bytes]], tuple[list[bytes], list[bytes]]]


def apply_lease(context: ApplyContext, command: command_pb2.Lease) -> Leased:
    """Leases a block of executions. The result is empty if the session is not open or nothing is ready.

    It is also empty on every node but the proposer, which alone sends the block to the worker.
    """
    nothing = Leased(command.session, context.token, (), (), (), (), ())
    if command.session not in context.sessions:
        return nothing
    names = [name for name in command.queues[:SESSION_QUEUES_MAX] if name not in context.queues.pauses]
    queues = map(context.catalog.find_queue, names)
    asked = list(dict.fromkeys(queue for queue in queues if queue is not None))
    budget = Budget(context.writer)
    context.executions.begin_lease()
    taken: list[Group] = []
    for ready, max_size in _sources(context, command.session):
        while not taken and not budget.is_spent:
            found = _take(context, command, ready, asked, min(command.limit, max_size))
            if not found:
                break
            # A taken execution that may no longer start, for example because its job was cancelled, is ended instead of
            # leased. If none is left, the loop takes more. A concurrency limit may admit only one at a time, so each
            # ended execution would otherwise cost a whole command.
            taken = _startable(context, found)
    if not taken:
        return nothing
    _write(context, command.session, taken)
    if not context.is_own:
        return nothing
    event_counters.leased(context, taken)
    return _build_result(context, command.session, taken)


def leasable_from_ms(context: ApplyContext, session: int, queue: str) -> int | None:
    """Returns when to propose a Lease for this session and queue: 0 for now, None if no time is known."""
    if session not in context.sessions:
        return None
    offered = [ready for ready, _ in _sources(context, session)]
    if context.suspects.is_reserved_for_suspect(session, context.now_ms):
        offered = [ready for ready in offered if ready.suspicion == ALONE]
    times_ms = [ready.leasable_from_ms(queue, context.worker_groups.handlers_of(session)) for ready in offered]
    return min((time_ms for time_ms in times_ms if time_ms is not None), default=None)


def _sources(context: ApplyContext, session: int) -> list[tuple[ReadyLanes, int]]:
    """Returns the ready queues that the session may lease from, suspects first, each with its maximum block size.

    There are none while the session has leased a suspect that must run alone on its worker.
    """
    if context.suspects.runs_alone(session):
        return []
    suspects = context.suspects.offers(session, context.now_ms) if context.suspects else ()
    return [*suspects, (context.ready, MAX_EXECUTIONS)]


def _startable(context: ApplyContext, taken: list[Group]) -> list[Group]:
    """Returns the executions that may still start, and ends the others.

    An execution may not start if its job was cancelled, or if it has exceeded the job's `start_deadline` or
    `max_elapsed` (the limit on the total time of its attempts and retries).
    """
    if context.cancelling:
        taken = _filter(context, taken, _without_cancelled)
    found = context.catalog.traits(groups.count_by_profile(taken))
    if any(traits.max_elapsed_ms for traits in found):
        taken = _filter(context, taken, failures.without_late)
    if any(traits.start_deadline_ms for traits in found):
        taken = _filter(context, taken, start_deadline.without_expired)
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
        # The selection is repeated with the smaller size, so that every tenant gets its fair part of the block.
        selection = ready.select(queues, fitting, context.limits, context.now_ms, handlers)
        selection.cut(_count_fitting(context, _fetch(context, selection.ids_by_lane()), payload_bytes_limit))
        found = _fetch(context, selection.ids())
    ready.take(selection)
    return found


def _fetch(context: ApplyContext, selected: Sequence[int]) -> list[Group]:
    found = list(context.executions.gather(selected, to_lease=True))
    if groups.count(found) != len(selected):
        raise ImpossibleState("an execution is in the ready queue though it does not exist")
    if any(one.status != _PENDING for one in found):
        raise ImpossibleState("an execution is in the ready queue though it is not PENDING")
    return found


def _count_fitting(context: ApplyContext, found: Sequence[Group], payload_bytes_limit: int) -> int:
    """Returns how many executions, from the first on, fit into one block.

    The block's message carries each execution's payload and, for a dependent job, the outcomes of its upstreams.
    """
    fitting = groups.count(found)
    counts = upstreams.count_each(context, found) if upstreams.any_depends(context, found) else []
    if counts:
        fitting = _count_within(upstreams.MAX_AT_ONCE, counts)
    if payload_bytes_limit and (counts or groups.have_payloads(found)):
        sizes = groups.payload_sizes(found)
        if counts:
            sizes = [size + upstreams.BYTES_EACH * count for size, count in zip(sizes, counts, strict=True)]
        fitting = min(fitting, _count_within(payload_bytes_limit, sizes))
    return fitting


def _count_within(limit: int, sizes: Sequence[int]) -> int:
    """Returns how many leading sizes fit within the limit. The first always fits, or it could never be leased."""
    return len(sizes) if sum(sizes) <= limit else bisect_right(list(accumulate(sizes)), limit) or 1


def _filter(context: ApplyContext, taken: Sequence[Group], check: Check) -> list[Group]:
    execution_keys, execution_rows = groups.numbers(taken), groups.rows_of(taken)
    kept, _ = check(context, execution_keys, execution_rows)
    if len(kept) == len(execution_keys):
        return list(taken)
    return _fetch(context, id_columns.unpack_ids(b"".join(kept)))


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


def _write(context: ApplyContext, session: int, taken: Sequence[Group]) -> None:
    lease = id_columns.pack_ids((session, context.token, context.now_ms)) + _LEASED
    context.executions.put_groups(sorted([one.leased(lease) for one in taken], key=lambda one: one.ids[0]))
    lease_blocks.add(context, session, groups.ids(taken), groups.count_by_profile(taken))
    context.suspects.count_leased(session, taken[0].suspicion, groups.count(taken))


def _build_result(context: ApplyContext, session: int, taken: Sequence[Group]) -> Leased:
    """Builds the result that is sent to the worker."""
    heads = groups.head_column(taken)
    failure_counts = [*chain.from_iterable([one.failure_counts() for one in taken])]
    depends = upstreams.any_depends(context, taken)
    executions = id_columns.unpack_ids(groups.ids(taken))
    return Leased(
        session=session,
        token=context.token,
        executions=executions,
        jobs=id_columns.unpack_ids(groups.jobs(taken)),
        scheduled_for_ms=groups.scheduled_times_ms(heads),
        attempts=[count + 1 for count in failure_counts] if any(failure_counts) else [1] * len(failure_counts),
        profiles=groups.profile_ids(heads),
        kinds=context.catalog.kinds(groups.count_by_profile(taken)),
        traces=traces.of_block(context, taken),
        progress=notes.progress_of(context, executions),
        payloads=_payloads(context, taken) if groups.have_payloads(taken) else (),
        upstreams=upstreams.of_executions(context, taken) if depends else (),
    )


def _payloads(context: ApplyContext, taken: Sequence[Group]) -> list[bytes]:
    job_keys = id_columns.split_ids(groups.jobs(taken))
    payloads = [payload or b"" for payload in context.writer.get_each(context.tables.payloads, job_keys)]
    own = [at for at, cause in enumerate(groups.causes(taken)) if cause & rows.OWN_PAYLOAD]
    if own:
        execution_keys = groups.numbers(taken)
        by_execution = dict(
            context.writer.get_many(context.tables.execution_payloads, [execution_keys[at] for at in own])
        )
        for at in own:
            payloads[at] = by_execution[execution_keys[at]]
    return payloads
