"""Applies the rule of streaks to a worker's attempts in one handler pool (scheduler/worker_circuits.py).

A broken worker fails fast, so it always has free slots, and would get most of the work. Errors of every class count.

* A streak *ejects* the worker only while the pool has a worker without one. If all have one, the jobs or their service
  are at fault, which is for of_work.py to handle.
* An ejection alone blames nobody, since the other workers may just be busy. The worker is *proven* broken once several
  of its probes, each of another job, have failed right after a series of successes elsewhere.
* Such a series also shows that an ejection was no false alarm, even if it has ended. A broken worker may succeed at a
  few jobs, and would otherwise never reach the longer streak.
* Without a backlog, each probe waits for such a series. In a trickle of jobs, every job would otherwise be a probe.
* A probe is never a job's last retry, so it ends no job that a healthy worker could have retried. Until the worker is
  proven broken, it may be an earlier retry, because the other workers may stay busy for hours.
"""

from collections.abc import Sequence
from functools import partial
from heapq import nsmallest

import numpy as np

from raftsched.model import levels
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.rules.circuits import streaks
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.scheduler.selection import Taker
from raftsched.state.scheduler.shares.ledgers import hashed
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool
from raftsched.store.queues.limit_rows import EXECUTION, content_at

# Beyond this many circuits, streaks go uncounted and the pool would look healthy, so nobody is ejected.
MAX_CIRCUITS = 20_000
# An ejected worker gets the probe of a paced handler or an open breaker only if the other workers have left it for this
# long. Several broken workers would otherwise fail all those probes.
_UNCLAIMED_MS = 500
# Before an ejection, this many of the pool's workers are searched for survivors: those with the shortest streaks.
_MOST_SEARCHED = 16
# If more workers of a pool have had false alarms, its jobs are at fault, and no series of successes is awaited.
_MOST_WARY = 16


def note_failures(context: ApplyContext, ended: ExecutionBatch, attempts: Sequence[streaks.Attempt]) -> list[bool]:
    """Counts failures against their workers. Returns for each whether its worker is now ejected."""
    workers, settings, now_ms = context.worker_circuits, context.circuit_settings, context.now_ms
    profiles, sessions = context.catalog.columns(ended["profile"]).settings(), ended["session"].tolist()
    pools = [HandlerPool(one.source.queue, one.source.handler) for one in profiles]
    outweighed = _outweighed(context, ended)
    changed, failed_in_pools = dict[tuple[int, HandlerPool], Circuit](), dict[HandlerPool, set[int]]()
    for at, attempt in enumerate(attempts):
        # A parent that has returned fails with its last child, when its worker may be gone.
        if sessions[at] not in context.sessions and context.level >= levels.LIVING_CIRCUITS:
            continue
        circuit = changed.get(place := (sessions[at], pools[at])) or workers.all.get(*place)
        if circuit and circuit.opened_ms:
            circuit.proofs += not circuit.awaited_successes and attempt.job not in circuit.jobs
            circuit.escalated = int(circuit.proofs >= settings.proving_probes)
        else:
            failed_in_pools.setdefault(pools[at], set()).add(sessions[at])
            is_full = not circuit and workers.all.count >= MAX_CIRCUITS
            if outweighed[at] or is_full or context.limits.ignores_streaks(profiles[at].handler):
                continue
        circuit = changed[place] = circuit or Circuit()
        if circuit.opened_ms or not circuit.false_alarms:
            circuit.awaited_successes = settings.worker_streak
        streaks.add_failure(settings, circuit, attempt, now_ms)
    workers.put_all(changed)
    for pool in sorted({pool for (_, pool), circuit in changed.items() if _may_eject(context, circuit)}):
        _end_streaks_of_busy_workers(context, pool)
    peers = _Peers(context)
    for (session, pool), circuit in changed.items():
        if _has_streak(context, circuit) and workers.all.count < MAX_CIRCUITS and peers.can_replace(session, pool):
            interval_ms = settings.broken_worker_probe_ms if circuit.is_proven else settings.worker_probe_ms
            streaks.probe_every(circuit, interval_ms, now_ms)
            workers.put(session, pool, circuit)
    for pool, failed in sorted(failed_in_pools.items()):
        for session, circuit in _doubted(context, pool):
            if circuit.opened_ms and not _readmit_if_alone(context, peers, session, pool):
                _await_successes(context, session, pool, circuit, settings.worker_streak)
            elif failed != {session}:
                _await_successes(context, session, pool, circuit, settings.proving_successes)
    return [workers.ejections.get(*place) is not None for place in zip(sessions, pools, strict=True)]


def note_successes(context: ApplyContext, succeeded: ExecutionBatch) -> None:
    """Counts successes for their own workers, and as evidence against the others."""
    workers, started_ms, sessions = context.worker_circuits, streaks.starts_ms(succeeded), succeeded["session"]
    present = set(arrays.distinct(sessions).tolist())
    pools, changed = _by_pool(context, context.catalog.columns(succeeded["profile"])), {}
    for pool, in_pool in pools:
        circuits, by_session = workers.all.by_pool[pool], sessions[in_pool]
        for session in sorted(circuits.keys() & present):
            if (own_ms := started_ms[in_pool[by_session == session]]).size:
                changed[session, pool] = _with_successes(context, circuits[session], own_ms)
    workers.put_all(changed)
    for pool, in_pool in pools:
        for session, circuit in _doubted(context, pool):
            elsewhere = int(np.count_nonzero(sessions[in_pool] != session))
            _await_successes(context, session, pool, circuit, max(0, circuit.awaited_successes - elsewhere))


def on_heartbeat(context: ApplyContext, session: int) -> None:
    """Applies the rules that depend on time or on the pool's members. A survivor counts as a success."""
    workers, settings, now_ms = context.worker_circuits, context.circuit_settings, context.now_ms
    for pool, circuit in sorted(workers.all.by_session[session].items()):
        was_rewound = max(circuit.began_ms, circuit.at_ms) > now_ms
        if was_rewound or circuit.expires_ms <= now_ms or pool.queue not in context.sessions[session].queues:
            workers.put(session, pool, None)
        elif circuit.opened_ms and not _readmit_if_alone(context, _Peers(context), session, pool):
            _add_survivors(context, session, pool, circuit, streaks.survival_ms(settings, circuit))


def remove(context: ApplyContext, places: Sequence[tuple[int, HandlerPool]]) -> None:
    for place in sorted(places):
        context.worker_circuits.put(*place, None)


def begin_level(context: ApplyContext) -> None:
    """Removes the circuits of ended sessions, which remain until the rise to LIVING_CIRCUITS."""
    by_session = context.worker_circuits.all.by_session
    remove(context, [(ended, pool) for ended in by_session.keys() - context.sessions for pool in by_session[ended]])


def take_probe(
    context: ApplyContext, session: int, pool: HandlerPool, queue: int, handlers: HandlerSet
) -> ExecutionBatch | None:
    """Removes an ejected worker's probe from the ready queue, if one is due and suitable."""
    circuit, ready = context.worker_circuits.ejections.by_pool[pool][session], context.ready
    if content_at(circuit, context.now_ms) < EXECUTION:
        return None
    may_probe = partial(_may_probe, context, handlers, circuit.is_proven)
    selection = ready.select([queue], 1, handlers, Taker(session, ejection=circuit, may_probe=may_probe))
    circuit.content, circuit.at_ms, circuit.turn = 0, context.now_ms, circuit.turn + 1
    context.worker_circuits.put(session, pool, circuit)
    if not selection.parts:
        return None
    if not may_probe(found := context.executions.read(selection.ids_by_turn())).all():
        ready.put_back(selection, found["profile"])
        return None
    ready.take(selection)
    # The execution may yet be ended instead of leased.
    ready.limits_eased([*selection.allowance.spent])
    return found


def _may_probe(context: ApplyContext, handlers: HandlerSet, is_proven: bool, found: ExecutionBatch) -> Mask:
    columns, circuits = context.catalog.columns(found["profile"]), context.limits.circuits
    has_attempts = found["failures"] + 1 < [one.message.max_attempts for one in columns.settings()]
    is_fit: Mask = (found["failures"] == 0) | (has_attempts & (not is_proven))
    # The cluster does not know how many tries a step has left.
    is_fit &= found.causes & rows.FAILING_STEP == 0
    is_fit &= (found.payload_bytes <= SMALL_PAYLOAD_MAX_BYTES) | handlers.takes_large
    for slot, own in circuits.governing(columns.__getitem__):
        is_fit[own] &= content_at(circuits.open[slot], context.now_ms - _UNCLAIMED_MS) >= EXECUTION
    return is_fit


def _has_streak(context: ApplyContext, circuit: Circuit | None) -> bool:
    if circuit is None:
        return False
    settings = context.circuit_settings
    return bool(circuit.opened_ms) or streaks.is_long(settings, circuit, settings.worker_streak)


def _may_eject(context: ApplyContext, circuit: Circuit) -> bool:
    return not circuit.opened_ms and _has_streak(context, circuit)


def _end_streaks_of_busy_workers(context: ApplyContext, pool: HandlerPool) -> None:
    """If jobs are long and bad inputs fail at once, healthy workers have streaks too. Their survivors end those.

    A survivor needs no least age here, since a broken worker could fail the whole backlog meanwhile.
    """
    circuits, factor = context.worker_circuits.all.by_pool[pool], context.circuit_settings.survival_factor
    ranked = [(circuit.streak, session) for session, circuit in circuits.items() if _may_eject(context, circuit)]
    for _, session in nsmallest(_MOST_SEARCHED, ranked):
        _add_survivors(context, session, pool, circuits[session], factor * max(1, circuits[session].failing_ms))


class _Peers:
    """Finds workers without a streak. It caches its results, so it is valid until a streak changes."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        self._found: dict[tuple[HandlerPool, str], bool] = {}

    def can_replace(self, session: int, pool: HandlerPool) -> bool:
        """Whether such a worker could take over the session's work: it serves its namespaces, and is not draining."""
        context, groups = self._context, self._context.worker_groups
        if (case := (pool, namespace := groups.handlers_of(session).namespace)) not in self._found:
            self._found[case] = any(
                not (
                    context.sessions[peer].draining or _has_streak(context, context.worker_circuits.all.get(peer, pool))
                )
                for handlers in groups.serving(pool.queue)
                if handlers.takes(pool.handler, namespace)
                for peer in groups.members(pool.queue, handlers)
            )
        return self._found[case]


def _readmit_if_alone(context: ApplyContext, peers: _Peers, session: int, pool: HandlerPool) -> bool:
    """Ends an ejection if no worker can take over. The streak stays, so the next failure may eject the worker again."""
    if peers.can_replace(session, pool):
        return False
    streaks.close(circuit := context.worker_circuits.all.by_pool[pool][session])
    context.worker_circuits.put(session, pool, circuit)
    return True


def _with_successes(context: ApplyContext, circuit: Circuit, started_ms: Ints) -> Circuit | None:
    """Changes the circuit, and returns it if it must still be stored."""
    was_open, was_right = circuit.opened_ms, circuit.opened_ms and (circuit.proofs or not circuit.awaited_successes)
    is_kept = streaks.add_successes(context.circuit_settings, circuit, started_ms, context.now_ms)
    if was_open and not circuit.opened_ms:
        circuit.awaited_successes = context.circuit_settings.proving_successes
    return circuit if is_kept and (circuit.opened_ms or not was_right) else None


def _add_survivors(context: ApplyContext, session: int, pool: HandlerPool, circuit: Circuit, age_ms: int) -> None:
    """Counts the unfinished attempts that were leased during the streak, and have this age, as successes."""
    blocks = lease_blocks.newest(context, session, leased_ms=range(circuit.began_ms, context.now_ms - age_ms + 1))
    leased_ms = [
        block.leased_ms
        for block in blocks
        if any(pool == (one.source.queue, one.source.handler) for one in context.catalog.by_id([*block.profiles]))
    ]
    if leased_ms:
        context.worker_circuits.put(session, pool, _with_successes(context, circuit, arrays.ints(leased_ms)))


def _doubted(context: ApplyContext, pool: HandlerPool) -> list[tuple[int, Circuit]]:
    """Returns the circuits that await successes of other workers: the open ones, and those with false alarms."""
    if not (circuits := context.worker_circuits.all.by_pool.get(pool)):
        return []
    wary = [(session, one) for session, one in circuits.items() if one.false_alarms and not one.opened_ms]
    ejected = context.worker_circuits.ejections.by_pool.get(pool, {}).items()
    return sorted([*ejected, *(wary if len(wary) <= _MOST_WARY else ())])


def _await_successes(context: ApplyContext, session: int, pool: HandlerPool, circuit: Circuit, count: int) -> None:
    if count != circuit.awaited_successes:
        circuit.awaited_successes = count
        if not (count or circuit.opened_ms):
            circuit.false_alarms = circuit.trial_successes = 0
        context.worker_circuits.put(session, pool, circuit)


def _outweighed(context: ApplyContext, failed: ExecutionBatch) -> list[bool]:
    if not context.succeeded:
        return [False] * len(failed)
    succeeded = np.concatenate([_circuit_ids(context, one) for one in context.succeeded])
    return streaks.outweighed(context.circuit_settings, _circuit_ids(context, failed), succeeded)


def _circuit_ids(context: ApplyContext, ended: ExecutionBatch) -> Ints:
    columns = context.catalog.columns(ended["profile"])
    return hashed(ended["session"]) + (columns["queue"] << 32 | columns["handler"])


def _by_pool(context: ApplyContext, columns: ProfileColumns) -> list[tuple[HandlerPool, Ints]]:
    """Returns the items' pools in which any worker has a circuit, with the positions of their items."""
    by_traits = {traits: HandlerPool(traits.source.queue, traits.source.handler) for traits in columns.counts}
    if not (pools := sorted(context.worker_circuits.all.by_pool.keys() & by_traits.values())):
        return []
    numbers = {pool: number for number, pool in enumerate(pools)}
    found = arrays.positions_by_value(columns.each(lambda traits: numbers.get(by_traits[traits], -1)))
    return [(pools[number], positions) for number, positions in found if number >= 0]
