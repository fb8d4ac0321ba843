"""Applies OpenSession, RestrictSession, SetSessionQueues, SetSlots, NameHandlers, Renew and CloseSession.

A session is a worker's registration with the cluster, and heartbeats renew it. Leases are valid only while their
session is open. When a session ends, its executions become ready for other workers. Runs that have a grace time
keep an expired session open for a while; see absence.py.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.alerts import ERROR_MAX_LENGTH
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import absence, acknowledge, declare_tasks
from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import Done, LeaseEnded, Renewed, SessionOpened
from raftsched.state.rules import expiry
from raftsched.state.rules.executions import (
    at_most_once,
    failures,
    healthy_runs,
    lease_blocks,
    missing_handlers,
    namespace_lanes,
)
from raftsched.state.rules.executions.transitions import RELEASE, is_in
from raftsched.state.rules.job_keys import holders
from raftsched.state.rules.row_budget import Budget
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.jobs.key_holders import StoppingHandler
from raftsched.store.meta import meta_keys
from raftsched.store.queues.handler_rows import HandlersRow, SlotPoolRow
from raftsched.store.records.expiry_rows import Check, Timing
from raftsched.v1 import worker_pb2

# The fixed cost of releasing a lease block, expressed in executions.
_BLOCK_COST = 100


def apply_open_session(context: ApplyContext, command: command_pb2.OpenSession) -> SessionOpened:
    """Opens a session that expires after `ttl_ms` unless it is renewed. Raises InvalidField."""
    if not 1 <= len(command.worker) <= limits.WORKER_NAME_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.WORKER_NAME_MAX_LENGTH} characters", field="worker")
    _check_queues(command.queues)
    if not 1 <= command.ttl_ms <= limits.DAY_MS:
        raise InvalidField(f"must be 1–{limits.DAY_MS:,} ms", field="ttl_ms")
    if len(namespace := command.namespace) > limits.NAMESPACE_MAX_LENGTH:
        raise InvalidField(f"must be at most {limits.NAMESPACE_MAX_LENGTH} characters", field="namespace")
    context.state.sessions += 1
    session = context.state.sessions
    row = rows.SessionRow(
        open=True,
        expiry_ms=context.now_ms + command.ttl_ms,
        ttl_ms=command.ttl_ms,
        opened_ms=context.now_ms,
        ended_ms=0,
        worker=command.worker,
        queues=tuple(command.queues),
        claims_starts=command.claims_starts,
        run_grace_ms=min(command.run_grace_ms, limits.AT_MOST_ONCE_GRACE_MAX_MS),
    )
    context.writer.put(context.tables.sessions, keys.pack_id(session), row.pack())
    context.writer.put(context.tables.deadlines, _expiry(session, row), b"")
    context.sessions[session] = row
    if namespace:
        namespace_lanes.begin(context)
        context.worker_groups.restrict_to_namespace(session, namespace)
    context.worker_groups.join(session)
    return SessionOpened(session)


def _check_queues(queues: Sequence[str]) -> None:
    if not 1 <= len(queues) <= limits.SESSION_QUEUES_MAX:
        raise InvalidField(
            f"has {len(queues)} queues; a worker may serve 1–{limits.SESSION_QUEUES_MAX}", field="queues"
        )
    if any(not 1 <= len(queue) <= limits.QUEUE_MAX_LENGTH for queue in queues):
        raise InvalidField(f"each name must be 1–{limits.QUEUE_MAX_LENGTH} characters", field="queues")


def apply_set_session_queues(context: ApplyContext, command: command_pb2.SetSessionQueues) -> Done:
    """Replaces the queues of a session, if it is open. It keeps its leases and handlers. Raises InvalidField."""
    _check_queues(command.queues)
    if (row := context.sessions.get(command.session)) is not None:
        with context.worker_groups.regrouping(command.session):
            _write(context, command.session, row, replace(row, queues=tuple(command.queues)))
    return Done()


def apply_set_slots(context: ApplyContext, command: command_pb2.SetSlots) -> Done:
    for one in command.sessions:
        if one.session in context.sessions:
            least = context.occupancy.slots.get(one.session, 0) if one.is_lower_bound else 0
            context.occupancy.set_slots(one.session, max(least, min(one.slots, limits.SESSION_SLOTS_MAX)))
    return Done()


def apply_restrict_session(context: ApplyContext, command: command_pb2.RestrictSession) -> Done:
    """Restricts an open session to a namespace, unless it has one. Raises InvalidField.

    The session keeps its leases, including those of other namespaces, so that running handlers can finish.
    """
    if not 1 <= len(command.namespace) <= limits.NAMESPACE_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.NAMESPACE_MAX_LENGTH} characters", field="namespace")
    if command.session in context.sessions and not context.worker_groups.handlers_of(command.session).namespace:
        namespace_lanes.begin(context)
        context.worker_groups.restrict_joined(command.session, command.namespace)
    return Done()


def apply_name_handlers(context: ApplyContext, command: command_pb2.NameHandlers) -> Done:
    """Adds handlers to those that the worker has declared. The worker is leased only executions of declared handlers.

    A worker may connect to several nodes, and each connection sends this command. Adding rather than replacing makes
    the result independent of their order. Raises InvalidField.
    """
    accepts_large = command.accepts_large_payloads
    pool = _merged_pool(context, command) if command.HasField("slot_pool") else None
    if not (command.handlers or accepts_large or pool) or any(
        not 1 <= len(name) <= limits.HANDLER_MAX_LENGTH or "\0" in name
        for name in (*command.handlers, *command.slot_pool.handlers)
    ):
        raise InvalidField(
            f"must have at least one name, each of 1–{limits.HANDLER_MAX_LENGTH} characters and without a NUL "
            "character",
            field="handlers",
        )
    before = context.worker_groups.row_of(command.session).handlers
    handlers = HandlerSet(command.handlers if before.all_but else before.names.union(command.handlers))
    if len(handlers.names) > limits.SESSION_HANDLERS_MAX:
        raise InvalidField(f"holds more than {limits.SESSION_HANDLERS_MAX:,} names", field="handlers")
    if command.session in context.sessions and command.handlers and handlers != before:
        context.worker_groups.change(command.session, HandlersRow(handlers))
    if command.session in context.sessions and accepts_large:
        context.worker_groups.accept_large_payloads(command.session)
    if command.session in context.sessions and pool:
        context.occupancy.set_pool(command.session, pool)
        context.accounts.pools.join(command.session)
    return Done()


def _merged_pool(context: ApplyContext, command: command_pb2.NameHandlers) -> SlotPoolRow:
    before = context.occupancy.slot_pools.get(command.session)
    handlers = HandlerSet([*command.slot_pool.handlers, *(before.handlers.names if before else ())])
    if not 1 <= len(handlers.names) <= limits.SESSION_HANDLERS_MAX:
        raise InvalidField(f"must have 1–{limits.SESSION_HANDLERS_MAX:,} names", field="slot_pool.handlers")
    if not 1 <= command.slot_pool.slots <= limits.SESSION_SLOTS_MAX:
        raise InvalidField(f"must be 1–{limits.SESSION_SLOTS_MAX:,}", field="slot_pool.slots")
    return SlotPoolRow(handlers, command.slot_pool.slots)


def apply_close_session(context: ApplyContext, command: command_pb2.CloseSession) -> Done:
    """Ends a session if it is open.

    If it has very many leases, the leader's timer command, Tick, ends the rest later.
    """
    if command.session in context.sessions:
        if command.all_reported:
            _release_unstarted(context, command.session)
        end(context, command.session, Budget(context.writer), crashed=False)
    return Done()


def _release_unstarted(context: ApplyContext, session: int) -> None:
    """Releases the session's LEASED executions, up to about as many as one Release command may name."""
    left = acknowledge.MAX_EXECUTIONS
    for key in lease_blocks.of_session(context, session):
        if left <= 0:
            return
        if (block := lease_blocks.find(context, key)) is not None:
            leased = context.executions.read(np.sort(arrays.unpack(block.executions)))
            if unstarted := leased.where(is_in(leased, RELEASE)):
                acknowledge.release(context, unstarted)
            left -= max(len(leased), _BLOCK_COST)


def apply_renew(context: ApplyContext, command: command_pb2.Renew) -> Renewed:
    """Extends the sessions, and revokes the leases that are missing from their heartbeats. Raises InvalidField.

    Each heartbeat lists the fencing tokens of the leases that its worker has.
    """
    for number, renewal in enumerate(command.sessions):
        check_column(renewal.held_tokens, f"sessions[{number}].held_tokens")
    if not 0 <= command.grant_timeout_ms < keys.MAX_MS:
        raise InvalidField(f"must be 0–{keys.MAX_MS - 1:,} ms", field="grant_timeout_ms")
    lost = []
    budget = Budget(context.writer)
    for renewal in command.sessions:
        row = context.sessions.get(renewal.session)
        if row is None:
            lost.append(renewal.session)
            continue
        if row.grace_ms:
            with context.worker_groups.regrouping(renewal.session):
                _renew(context, renewal, row)
            absence.on_return(context, renewal.session)
        else:
            _renew(context, renewal, row)
        missing_handlers.forget_if_old(context, renewal.session)
        context.circuit_rules.on_heartbeat(context, renewal.session, row.renewed_ms)
        # A heartbeat that arrives after a newer one has an outdated list of leases, so it revokes nothing.
        if renewal.sequence >= row.heartbeat:
            crashed_with = lease_blocks.count_leased(context, renewal.session) if _was_frozen(context, row) else 0
            leased_before_ms = context.now_ms - command.grant_timeout_ms
            _revoke_unlisted(context, renewal, leased_before_ms, budget, crashed_with)
            holders.on_heartbeat(context, renewal.session, renewal.held_tokens, leased_before_ms, budget)
            healthy_runs.on_heartbeat(context, renewal.session)
    return Renewed(lost)


def end(context: ApplyContext, session: int, budget: Budget, *, crashed: bool = True) -> None:
    """Ends an open session. Its executions become PENDING again, or dead letters if they have lost too many leases.

    If `budget`, the limit on the command's written rows, runs out first, the session is set to expire now, and later
    Tick commands end the remaining leases. `crashed` is false if the worker closed the session itself. Otherwise, the
    session becomes absent instead if it has runs whose grace time has not passed.
    """
    lost: list[LeaseEnded] = []
    row = context.sessions[session]
    # This number determines how many suspects may later share a worker; see model/suspicion.py.
    crashed_with = lease_blocks.count_leased(context, session) if crashed else 0
    # The grace times of the runs that stay.
    kept_ms: set[int] = set()
    for key in lease_blocks.of_session(context, session):
        if budget.is_spent:
            _end_later(context, session, lost)
            return
        lost += _lose_block(context, key, crashed_with, kept_ms if crashed else None)

    def is_kept(handler: StoppingHandler) -> bool:
        if grace_ms := absence.remaining_grace_ms(context, row, handler) if crashed else 0:
            kept_ms.add(grace_ms)
        return grace_ms > 0

    if not holders.end_session(context, session, budget, is_kept):
        _end_later(context, session, lost)
        return
    context.circuit_rules.on_session_end(context, session)
    if kept_ms:
        with context.worker_groups.regrouping(session):
            _write(context, session, row, replace(row, grace_ms=min(kept_ms)))
        context.effects.leases_ended += lost
        context.effects.sessions_absent.append(session)
        return
    context.worker_groups.end(session)
    context.occupancy.end(session)
    context.accounts.pools.leave(session)
    declare_tasks.withdraw(context, session)
    del context.sessions[session]
    context.writer.delete(context.tables.deadlines, _expiry(session, row))
    ended = replace(row, open=False, draining=False, grace_ms=0, ended_ms=context.now_ms)
    context.writer.put(context.tables.sessions, keys.pack_id(session), ended.pack())
    expiry.add_check(context, Timing.AFTER_DEFAULT_AGE, context.now_ms, Check.SESSIONS, [session])
    context.effects.sessions_ended.append(session)


def review_absence(context: ApplyContext, session: int) -> None:
    """Makes an absent session due, so that the next Tick ends it unless it still has runs within their grace time."""
    row = context.sessions[session]
    _write(context, session, row, replace(row, grace_ms=1))


def end_run_grace(context: ApplyContext, session: int) -> None:
    """Ends the leases that an absent session keeps only for its own `run_grace_ms`."""
    row = context.sessions[session]
    _write(context, session, row, replace(row, grace_ms=1, run_grace_ms=0))
    end(context, session, Budget(context.writer))


def _was_frozen(context: ApplyContext, row: rows.SessionRow) -> bool:
    """Whether the worker was silent for at least three quarters of its session's TTL.

    A handler that blocks the GIL can cause that. The worker then stops its handlers, because their leases are about to
    expire. These leases count as lost in a crash, so that an execution that freezes workers becomes a suspect. Silence
    across a change of leader does not count, because the handlers are not to blame for it.
    """
    if row.expiry_ms - context.now_ms > row.ttl_ms // 4:
        return False
    started = context.writer.get(context.tables.meta, meta_keys.META_LEADER_STARTED)
    return started is None or not row.renewed_ms < keys.unpack_id(started) <= context.now_ms


def _end_later(context: ApplyContext, session: int, lost: list[LeaseEnded]) -> None:
    # The session stays open and the worker may still renew it, so the worker must learn which leases it lost.
    context.effects.leases_ended += lost
    row = context.sessions[session]
    if row.expiry_ms > context.now_ms:
        _write(context, session, row, replace(row, expiry_ms=context.now_ms))


def _renew(context: ApplyContext, renewal: command_pb2.RenewSession, row: rows.SessionRow) -> None:
    renewed = row.renewed(context.now_ms, renewal.sequence, renewal.is_stalled, renewal.warning[:ERROR_MAX_LENGTH])
    if renewal.draining:
        renewed = replace(renewed, draining=True)
        declare_tasks.withdraw(context, renewal.session)
    if renewal.claims_starts and not row.claims_starts:
        renewed = replace(renewed, claims_starts=True)
    if renewal.run_grace_ms and not row.run_grace_ms:
        renewed = replace(renewed, run_grace_ms=min(renewal.run_grace_ms, limits.AT_MOST_ONCE_GRACE_MAX_MS))
    if renewed == row:
        return
    _write(context, renewal.session, row, renewed)


def _write(context: ApplyContext, session: int, before: rows.SessionRow, row: rows.SessionRow) -> None:
    context.writer.delete(context.tables.deadlines, _expiry(session, before))
    context.writer.put(context.tables.deadlines, _expiry(session, row), b"")
    context.writer.put(context.tables.sessions, keys.pack_id(session), row.pack())
    context.sessions[session] = row


def _revoke_unlisted(
    context: ApplyContext, renewal: command_pb2.RenewSession, leased_before_ms: int, budget: Budget, crashed_with: int
) -> None:
    """Revokes the lease blocks that the heartbeat does not list, if they were granted before `leased_before_ms`.

    A newer block may still be on its way to the worker. The revoked executions become ready for other workers. If the
    budget runs out, the next heartbeat revokes the rest.
    """
    listed = set(id_columns.split_ids(renewal.held_tokens))
    for key in lease_blocks.of_session(context, renewal.session):
        if budget.is_spent:
            return
        if key[keys.ID_BYTES :] in listed:
            continue
        block = lease_blocks.find(context, key)
        if block is not None and block.leased_ms < leased_before_ms:
            context.effects.leases_ended += _lose_block(context, key, crashed_with)


def _lose_block(
    context: ApplyContext, key: bytes, crashed_with: int, kept_ms: set[int] | None = None
) -> list[LeaseEnded]:
    """Ends one lease block, and returns the notices for its worker.

    If `kept_ms` is given, the session has expired. Runs within their grace time then stay, and that time is added.
    """
    block = lease_blocks.find(context, key)
    if block is None:
        return []
    session, token = keys.unpack_pair(key)
    ended = lost = block.executions
    leased = context.executions.read(np.sort(arrays.unpack(block.executions)))
    if (graces_ms := absence.graces_ms(context, context.sessions[session], leased)) is not None:
        has_begun = at_most_once.have_begun(context, leased) | is_in(leased, [ExecutionState.RUNNING])
        expired_for_ms = context.now_ms - context.sessions[session].expiry_ms
        is_kept = has_begun & (graces_ms > max(expired_for_ms, 0)) & (kept_ms is not None)
        is_released = (graces_ms > 0) & ~has_begun
        if kept_ms is not None:
            kept_ms.update(graces_ms[is_kept].tolist())
        if released := leased.where(is_released):
            acknowledge.release(context, released)
        ended, lost = arrays.pack(leased.ids[~is_kept]), arrays.pack(leased.ids[~is_kept & ~is_released])
    if numbers := id_columns.split_ids(lost):
        found = context.executions.get_all(numbers)
        lease_blocks.remove(context, key, lost)
        failures.lose(context, numbers, found, crashed_with)
    notice = LeaseEnded(session, token, id_columns.unpack_ids(ended), worker_pb2.CANCEL_REASON_LEASE_LOST)
    return [notice] if ended else []


def _expiry(session: int, row: rows.SessionRow) -> bytes:
    return keys.deadline(keys.SESSION_EXPIRY, row.deadline_ms, session)
