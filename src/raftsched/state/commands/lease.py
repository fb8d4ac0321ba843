"""Applies LeaseMany, which grants ready executions to many sessions, each as a lease block with its own token.

Lease is the same for a single session. Adjacent commands select in turn, and their leases are stored together.

The ready queue chooses the executions by priority, tenant fairness and limits. This module bounds their size,
ends executions that may no longer start, and writes the leases. Suspects, which are executions whose workers have
crashed repeatedly, come from separate ready queues, so that a worker gets only a few of them at once.
"""

from collections.abc import Callable, Mapping, Sequence
from copy import copy
from functools import partial
from itertools import count
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SESSION_QUEUES_MAX, SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.suspicion import ALONE, BORROWS
from raftsched.state.commands.granting import Grants, Recipient
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.results import Leased, LeasedMany
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.dependencies import upstreams
from raftsched.state.rules.executions import borrowing, failures, notes
from raftsched.state.rules.executions.transitions import LEASE, is_in
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.row_budget import Budget
from raftsched.state.rules.stopping.cancellation import end_as_cancelled, may_be_flagged, may_continue
from raftsched.state.scheduler import ejected_offers
from raftsched.state.scheduler.allocation import allocate
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.state.scheduler.retry_placement import move_retries
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions import family_walks
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.queues.circuit_rows import HandlerPool

# The most executions that one command leases. More would delay the commands behind it in the log.
MAX_EXECUTIONS = 4_000
# The most executions in one selection that have progress from an earlier attempt. That keeps a message within the
# 8 MiB of progress that the worker protocol allows.
MAX_WITH_PROGRESS = 2_000
# What a selection costs of the command's budget, if all its executions are ended instead of leased.
_SELECTION_ROWS = 25

# A filter for executions that were taken from the ready queue. It gets their keys and rows, ends the executions that
# may no longer start, and returns the keys and rows of the others.
Check = Callable[[ApplyContext, Sequence[bytes], Sequence[bytes]], tuple[list[bytes], list[bytes]]]


class Measured(NamedTuple):
    """Selected executions, with what a lease's message carries for them."""

    found: ExecutionBatch
    progress: Mapping[int, ProgressRow]
    # The bytes of each execution's payload, upstreams and progress.
    sizes: Ints
    # How many executions, from the first on, one command may lease.
    fitting: int


class _Offer(NamedTuple):
    """What a selection chooses from. An ejected worker is offered only some of its queues and handlers."""

    ready: ReadyQueue
    queues: Sequence[int]
    handlers: HandlerSet


def apply_leases(
    context: ApplyContext, commands: Sequence[command_pb2.LeaseMany], own: Sequence[range]
) -> list[LeasedMany]:
    """Leases a lease block for each share whose session is open, as far as executions are ready.

    Returns a result for each command. It has only the shares that this node has proposed, whose positions are in `own`,
    because the proposer alone sends the blocks to the workers.

    `context.token` must be the first command's token. Afterwards it is the last token that the last command has used.
    """
    grants, results = Grants(context), list[LeasedMany]()
    leasing = None
    for command, own_shares in zip(commands, own, strict=True):
        if leasing:
            # Suspects are offered by the stored leases, and an ended execution may have made others ready.
            if leasing.has_checked or context.suspects or grants.size >= MAX_EXECUTIONS:
                grants.store()
                context.flush()
            grants.charge_limits()
            context.token += 1
        # The proposer of the first share counts the executions that are ended instead of leased.
        context.is_own = 0 in own_shares
        leasing = _Leasing(context, command, grants, own_shares)
        leasing.serve_all()
        context.use_tokens(max(0, len(leasing.served) - 1))
        results.append(LeasedMany(leasing.leases))
    grants.store()
    return results


def apply_lease_many(context: ApplyContext, command: command_pb2.LeaseMany) -> LeasedMany:
    return apply_leases(context, [command], [range(MAX_EXECUTIONS if context.is_own else 0)])[0]


def apply_lease(context: ApplyContext, command: command_pb2.Lease) -> Leased:
    many = command_pb2.LeaseMany(queues=command.queues, payload_bytes_limit=command.payload_bytes_limit)
    many.shares.add(session=command.session, limit=command.limit)
    leases = apply_lease_many(context, many).leases
    return leases.get(0) or Leased(command.session, context.token, (), b"", (), (), ())


class _Leasing:
    """One LeaseMany while it is applied. A share is named by its position in the command.

    Invariant: each share in `served` has got exactly one lease block, with the next of `_tokens`. `leases` has those
    blocks on the proposer once `grants` has stored them, and stays empty on the other nodes.
    """

    def __init__(self, context: ApplyContext, command: command_pb2.LeaseMany, grants: Grants, own: range) -> None:
        self._context, self._grants, self._own = context, grants, own
        shares = command.shares[: min(MAX_EXECUTIONS, 1 + context.spare_tokens)]
        self._shares = [_bounded(context, share) if share.most_leased else share for share in shares]
        self._tokens = count(context.token)
        self._queues = _asked_queues(context, command)
        self._payload_bytes_limit = command.payload_bytes_limit
        self._pooling = command.pooling
        self._moves_retries, self._leaves_retries = command.moves_retries, command.leaves_retries
        # How many more executions the command may lease.
        self._left = MAX_EXECUTIONS
        # Whether any execution has needed a check, which may have ended it.
        self.has_checked = False
        self.served: set[int] = set()
        self.leases: dict[int, Leased] = {}

    def serve_all(self) -> None:
        context = self._context
        sessions = {at: share.session for at, share in enumerate(self._shares) if _is_present(context, share.session)}
        if not sessions:
            return
        for buckets in context.limits.buckets:
            if buckets.empty:
                context.limits_eased(buckets.refill(context.now_ms, MAX_EXECUTIONS))
        # The budget begins after the refills, which have a bound of their own.
        self._budget, suspects = Budget(context.writer), context.suspects
        if ejected := context.worker_circuits.ejections.by_session:
            for at in [at for at, session in sessions.items() if session in ejected]:
                self._serve_ejected(at, sessions.pop(at))
        if suspects:
            for at, session in sessions.items():
                self._store_own()
                for ready, max_size in _sources(context, session):
                    if ready is not context.ready and at not in self.served:
                        self._serve([at], _Offer(ready, self._queues, self._handlers_of(session)), max_size)
            sessions = {
                at: one for at, one in sessions.items() if at not in self.served and not suspects.runs_alone(one)
            }
        for handlers, alike in grouped([*map(self._handlers_of, sessions.values())], [*sessions]):
            self._serve(alike, _Offer(context.ready, self._queues, handlers), MAX_EXECUTIONS)

    def _serve_ejected(self, at: int, session: int) -> None:
        """Grants the probe that the share asks for if it is due, or else work of the worker's other pools."""
        self._store_own()
        context, probe = self._context, self._shares[at].probe
        handlers, ejections = self._handlers_of(session), context.worker_circuits.ejections.by_session[session]
        ids = {context.catalog.queue_name(queue): queue for queue in self._queues}
        for pool in [HandlerPool(queue, probe) for queue in ids] if not context.suspects.runs_alone(session) else ():
            if self._left and at not in self.served and pool in ejections:
                only, fitting = ejected_offers.only(handlers, probe), partial(self._fitting, at)
                taken = context.circuit_rules.take_probe(context, session, pool, ids[pool.queue], only, fitting)
                if taken and (taken := self._startable(taken)):
                    self._grant(taken, arrays.ints([at] * len(taken)), _measure(context, taken, 0).progress)
        for left, queues in () if probe else ejected_offers.remaining(handlers, ejections, [*ids]):
            for ready, max_size in _sources(context, session):
                if at not in self.served:
                    self._serve([at], _Offer(ready, [ids[queue] for queue in queues], left), max_size)

    def _fitting(self, at: int, found: ExecutionBatch) -> int:
        """Returns how many of these executions, from the first on, one share can take."""
        measured, share = _measure(self._context, found, self._payload_bytes_limit), self._shares[at]
        return len(allocate([share], measured.sizes[: min(measured.fitting, share.limit, self._left)]))

    def _handlers_of(self, session: int) -> HandlerSet:
        handlers = self._context.worker_groups.handlers_of(session)
        return self._context.occupancy.narrow(session, handlers, self._pooling) if self._pooling else handlers

    def _serve(self, positions: Sequence[int], offer: _Offer, max_size: int) -> None:
        """Makes one selection for shares whose sessions have the same handlers."""
        self._store_own()
        context, ready, shares = self._context, offer.ready, [self._shares[at] for at in positions]
        limit = min(sum([share.limit for share in shares]), max_size, self._left)
        # A taken execution that may no longer start, for example because its job was cancelled, is ended instead of
        # leased. If none is left, the loop takes more. A concurrency limit may admit only one at a time, so each ended
        # execution would otherwise cost a whole command.
        while not self._budget.is_spent and (chosen := self._take(offer, shares, limit)):
            selection, (found, progress, _, _), owners = chosen
            if (taken := self._startable(found)) is not found:
                ready.limits_eased(list(selection.allowance.spent))
                owner_of = dict(zip(found.ids.tolist(), owners.tolist(), strict=True))
                owners = arrays.ints([owner_of[execution] for execution in taken.ids.tolist()])
            if ready.suspicion & BORROWS and taken:
                # The selection has throttled the limits that it has used up, but they do not bind the next borrower.
                ready.limits_eased(list(selection.allowance.spent))
                confirmed = [one for one in taken.ids.tolist() if borrowing.confirm(context, one)]
                taken = _fetch(context, arrays.ints(confirmed))
            if taken:
                self._grant(taken, arrays.ints(positions)[owners], progress)
                return
            context.writer.written_rows += _SELECTION_ROWS

    def _take(
        self, offer: _Offer, shares: Sequence[command_pb2.LeaseShare], limit: int
    ) -> tuple[Selection, Measured, Ints] | None:
        """Takes up to `limit` executions from the ready queue, or fewer if they are too large, and allocates them."""
        context, (ready, queues, handlers) = self._context, offer

        def allocated(ids: Ints) -> tuple[Measured, Ints]:
            measured = _measure(context, _fetch(context, ids), self._payload_bytes_limit)
            return measured, allocate(shares, measured.sizes[: measured.fitting])

        session, free_slots = shares[0].session, sum([max(0, share.limit - share.prefetch) for share in shares])
        while (selection := ready.select(queues, limit, handlers, Taker(session, max(0, limit - free_slots)))).parts:
            measured, owners = allocated(selection.ids())
            if not handlers.takes_large and _separate_large(context, ready, selection, measured.found):
                if self._budget.is_spent:
                    return None
                continue
            if owners.size == measured.sizes.size:
                owners, left = self._place_retries(shares, measured, owners)
                if left:
                    in_turn = _fetch(context, selection.ids_by_turn())
                    limit = int(arrays.is_among(in_turn.ids, measured.found.ids[left]).argmax())
                    ready.put_back(selection, in_turn["profile"])
                    # The shorter selection is final, which bounds the command's work.
                    self._leaves_retries = False
                    continue
                ready.take(selection)
                return selection, measured, owners
            # The selection is repeated with a smaller size, so that every priority and tenant gets its fair part of
            # it. Cutting it off would make the tenant with the newest executions wait until all others had none left.
            by_turn, fitting = allocated(selection.ids_by_turn())
            # What fits into several shares depends on the order, so all executions may fit in this one. Either way the
            # limit falls, so the loop ends.
            limit = len(fitting) if len(fitting) < len(by_turn.found) else len(owners)
            ready.put_back(selection, by_turn.found["profile"])
        return None

    def _place_retries(
        self, shares: Sequence[command_pb2.LeaseShare], measured: Measured, owners: Ints
    ) -> tuple[Ints, list[int]]:
        """Returns the changed `owners`, and the positions of the retries that are left to other commands."""
        found = measured.found
        if not self._moves_retries or True not in (found.records["failures"] != 0).tobytes():
            return owners, []
        failed_on = np.where(found["failures"] > 0, found["session"], 0)
        owners, stuck = move_retries(shares, owners, measured.sizes, failed_on)
        if not (stuck and self._leaves_retries):
            return owners, []
        self._context.occupancy.left_retry_ms.update(dict.fromkeys(failed_on[stuck].tolist(), self._context.now_ms))
        return owners, stuck

    def _startable(self, taken: ExecutionBatch) -> ExecutionBatch:
        """Returns the executions that may still start, and ends the others."""
        context = self._context
        for check in _checks_for(context, taken):
            self.has_checked = True
            self._store()
            kept, _ = check(context, taken.execution_keys(), taken.rows())
            if len(kept) < len(taken):
                taken = _fetch(context, arrays.unpack(b"".join(kept)))
        return taken

    def _grant(self, taken: ExecutionBatch, owners: Ints, progress: Mapping[int, ProgressRow]) -> None:
        """Leases each execution to the share at its position in `owners`."""
        context, (served, sizes) = self._context, arrays.value_counts(owners)
        positions = served.tolist()
        recipients = [
            Recipient(self._shares[at].session, next(self._tokens), size, self.leases if at in self._own else None, at)
            for at, size in zip(positions, sizes.tolist(), strict=True)
        ]
        self._grants.add(taken, recipients, served.searchsorted(owners), progress)
        for one in recipients if self._pooling == command_pb2.POOLING_POOLED else ():
            context.occupancy.note_pooled(one.session, one.token, one.size)
        self.served.update(positions)
        self._left -= owners.size

    def _store_own(self) -> None:
        """Call it before a further selection. Within a command, each selection is stored before the next is made."""
        if self.served:
            self._store()

    def _store(self) -> None:
        has_earlier = self._grants.size > MAX_EXECUTIONS - self._left
        self._grants.store()
        if has_earlier:
            # The leases of earlier commands must not use up this command's budget.
            self._budget = Budget(self._context.writer)


def _bounded(context: ApplyContext, share: command_pb2.LeaseShare) -> command_pb2.LeaseShare:
    bounded = copy(share)
    bounded.limit = max(0, min(share.limit, share.most_leased - context.occupancy.leased.get(share.session, 0)))
    return bounded


def _separate_large(context: ApplyContext, ready: ReadyQueue, selection: Selection, found: ExecutionBatch) -> bool:
    """Returns whether the selection has large payloads. If so, undoes it, and moves those out of the worker's way."""
    if True not in (is_large := found.payload_bytes > SMALL_PAYLOAD_MAX_BYTES).tobytes():
        return False
    large = found.where(is_large)
    ready.put_back(selection, _fetch(context, selection.ids_by_turn())["profile"])
    ready.separate_large(large.ids, large["profile"], context.now_ms)
    context.writer.written_rows += _SELECTION_ROWS + len(found)
    return True


def _asked_queues(context: ApplyContext, command: command_pb2.LeaseMany) -> list[int]:
    """Returns the ids of the command's queues that exist and are not paused, in order."""
    names = [name for name in command.queues[:SESSION_QUEUES_MAX] if name not in context.queues.pauses]
    return [*filter(None, dict.fromkeys(map(context.catalog.find_queue, names)))]


def _is_present(context: ApplyContext, session: int) -> bool:
    return (row := context.sessions.get(session)) is not None and not row.grace_ms


def leasable_from_ms(context: ApplyContext, session: int, queue: str) -> int | None:
    """Returns when to propose a Lease for this session and queue: 0 for now, None if no time is known."""
    if not _is_present(context, session):
        return None
    offered = [ready for ready, _ in _sources(context, session)]
    if context.suspects.is_reserved_for_suspect(session, context.now_ms, context.worker_circuits.ejections.by_session):
        offered = [ready for ready in offered if ready.suspicion == ALONE]
    times_ms = [ready.leasable_from_ms(queue, context.worker_groups.handlers_of(session)) for ready in offered]
    return min((time_ms for time_ms in times_ms if time_ms is not None), default=None)


def _sources(context: ApplyContext, session: int) -> list[tuple[ReadyQueue, int]]:
    """Returns the ready queues that the session may lease from, suspects first, each with its maximum block size.

    There are none while the session has leased a suspect that must run alone on its worker.
    """
    if context.suspects.runs_alone(session):
        return []
    suspects = context.suspects.offers(session, context.now_ms) if context.suspects else ()
    return [*suspects, (context.ready, MAX_EXECUTIONS)]


def _checks_for(context: ApplyContext, taken: ExecutionBatch) -> list[Check]:
    """Returns the checks that these executions need, which are usually none.

    An execution may not start if its job or an ancestor was cancelled, or if it has exceeded the job's `start_deadline`
    or `max_elapsed` (the limit on the total time of its attempts and retries).
    """
    found = context.catalog.columns(taken["profile"]).counts
    checks: list[Check] = [_without_cancelled] if context.cancelling and may_be_flagged(context, taken) else []
    if family_walks.any_exists(context.writer):
        checks.append(cancelling.without_cancelled)
    if any(map(attrgetter("max_elapsed_ms"), found)):
        checks.append(failures.without_late)
    if any(map(attrgetter("start_deadline_ms"), found)):
        checks.append(start_deadline.without_expired)
    return checks


def _fetch(context: ApplyContext, selected: Ints) -> ExecutionBatch:
    found = context.executions.read_ready(selected)
    if False in is_in(found, LEASE).tobytes():
        raise ImpossibleState("an execution is in the ready queue though it is not PENDING")
    return found


def _measure(context: ApplyContext, found: ExecutionBatch, payload_bytes_limit: int) -> Measured:
    """Reads the progress of executions, and applies the bounds on a whole selection."""
    fitting, sizes = found.ids.size, found.payload_bytes
    if upstreams.any_depends(context, found):
        counts = arrays.ints(upstreams.count_each(context, found))
        fitting = _count_within(upstreams.MAX_AT_ONCE, counts)
        sizes = sizes + upstreams.BYTES_EACH * counts
    if payload_bytes_limit and np.add.reduce(sizes) > payload_bytes_limit:
        fitting = min(fitting, _count_within(payload_bytes_limit, sizes))
    if progress := notes.progress_of(context, found.ids):
        reported = [*map(progress.get, found.ids.tolist())]
        fitting = min(fitting, _count_within(MAX_WITH_PROGRESS, arrays.ints([row is not None for row in reported])))
        sizes = sizes + arrays.ints([len(row.value) + len(row.message) if row else 0 for row in reported])
    return Measured(found, progress, sizes, fitting)


def _count_within(limit: int, sizes: Ints) -> int:
    """Returns how many leading sizes fit within the limit. The first always fits, or it could never be leased."""
    return int(sizes.cumsum().searchsorted(limit, "right")) or 1


def _without_cancelled(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> tuple[list[bytes], list[bytes]]:
    """Cancels the executions whose job was cancelled, and returns the keys and rows of the others."""
    kept: list[tuple[bytes, bytes]] = []
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        is_flagged = execution_row[rows.EXECUTION_JOB] in context.cancelling
        if is_flagged and not may_continue(context, execution_key, execution_row):
            end_as_cancelled(context, execution_key, execution_row)
        else:
            kept.append((execution_key, execution_row))
    return [execution_key for execution_key, _ in kept], [execution_row for _, execution_row in kept]
