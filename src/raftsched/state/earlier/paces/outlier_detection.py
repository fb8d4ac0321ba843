"""Ejects a worker that fails what the others of its pool do not fail, and ends the ejection when it recovers.

The terms are those of Envoy's outlier detection; outliers.py defines them. Unlike a proxy, the cluster cannot
wait for the others' successes, which may take minutes while a broken worker fails a whole backlog. So it ejects at
once, and takes that back if the others turn out to fail too. It blames the worker only later, once the ejection is
confirmed (`Ejection.is_confirmed`).

| Healthy workers | A failing worker is |
|---|---|
| at least half of the pool | ejected |
| fewer, and one of them succeeds, runs a new attempt, or has a free slot for one | partially ejected |
| otherwise | not ejected; failing_handlers.py paces the handler |

Failures are counted by tenant, so that one tenant's bad jobs neither eject a healthy worker nor hide a broken one. A
tenant is identified by its interned id and that of its namespace. If the sweep reuses an id, two tenants briefly share
a window, on all replicas alike.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from heapq import nsmallest
from typing import NamedTuple

import numpy as np

from raftsched.model import levels
from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces.failing_handlers import survival_ms
from raftsched.state.earlier.paces.outliers import FILL_MS, FIRST_PROBE_MS, LONGEST_PROBE_MS
from raftsched.state.earlier.paces.parts import outliers_of
from raftsched.state.memory.profile_columns import ProfileColumns, Traits
from raftsched.state.rules.circuits.of_work import may_be_outage
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.rules.executions.failures import Failure
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.earlier.outlier_rows import PROBE_SPACING, Ejection, Window
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import HandlerPool

# One attempt, in the unit of a window. After each failure, a window is scaled down to at most _WINDOW_SIZE.
_ONE = 1_000
_WINDOW_SIZE = 16 * _ONE
# Thresholds, as (failures, percent of the attempts). A *failing* worker may be ejected, and an *affected* one is not
# healthy. The gap between the two keeps chance from ejecting a worker whose handler is flaky everywhere.
_FAILING, _AFFECTED = (5, 85), (3, 40)
# A worker has windows for this many tenants in a pool. All further tenants share the window _OTHER_TENANTS.
_MAX_TENANTS, _OTHER_TENANTS = 4, 0
_TENANT_BITS = 31
# The most rows of windows. Beyond it, failures go uncounted and the pool would look healthy, so nobody is ejected.
MAX_ROWS = 20_000
# A window is dropped this long after its latest failure if successes outweigh the failures, and else after a day.
_FORGOTTEN_MS = 10_000
# The leases of one burst reach all workers within this time.
_SAME_BURST_MS = 1_000
# What runs elsewhere is sampled from the newest lease blocks of a few workers.
_SAMPLED_WORKERS = 8


def note_failures(context: ApplyContext, ended: ExecutionBatch, details: Sequence[Failure]) -> None:
    """Counts failed attempts against their workers."""
    if context.level < levels.OUTLIER_EJECTION:
        return
    counted = np.flatnonzero([*map(may_be_outage, context.catalog.columns(ended["profile"]).settings(), details)])
    if not (failed := ended.take(counted)):
        return
    columns, outliers = context.catalog.columns(failed["profile"]), outliers_of(context)
    tenants, sessions, running = _tenants(columns), failed["session"], _Running(context)
    for pool, in_pool in _by_pool(columns, sorted({*map(_pool_of, columns.counts)})):
        failing = []
        for session, positions in arrays.positions_by_value(sessions[in_pool]):
            own = in_pool[positions]
            if outliers.windows.count < MAX_ROWS or outliers.windows.get(session, pool):
                over = _count_failures(context, session, pool, tenants[own])
                if ejection := outliers.ejections.get(session, pool):
                    _note_failed_probes(context, session, pool, ejection, failed.take(own))
                else:
                    failing += [(session, tenant, own) for tenant in over]
        comparison = _Comparison(context, pool, running)
        for session, tenant, own in failing if outliers.windows.count < MAX_ROWS else ():
            if not outliers.ejections.get(session, pool) and comparison.may_eject(session, tenant):
                ejection = _new_ejection(context, tenant, failed.take(own), details[counted.item(own[-1])])
                outliers.set_ejection(session, pool, comparison.revised(session, ejection))
        _revise_all(context, pool, _Comparison(context, pool, running))


def note_successes(context: ApplyContext, succeeded: ExecutionBatch) -> None:
    """Counts successes for the workers that have failed lately, and as evidence against the ejected ones."""
    outliers = outliers_of(context)
    if not (watched := outliers.windows.by_pool):
        return
    columns, sessions = context.catalog.columns(succeeded["profile"]), succeeded["session"]
    for pool, in_pool in _by_pool(columns, sorted(watched.keys() & map(_pool_of, columns.counts))):
        counts = Counter(sessions[in_pool].tolist())
        for session in sorted(counts.keys() & watched[pool].keys()):
            outliers.set_windows(session, pool, _with_successes(watched[pool][session], counts[session] * _ONE))
        for session, ejection in sorted(outliers.ejections.by_pool.get(pool, {}).items()):
            if session in counts:
                newest = int(succeeded["token"][in_pool][sessions[in_pool] == session].max())
                _note_own_success(context, session, pool, ejection, newest)
            elif ejection.successes_elsewhere < PROBE_SPACING or not ejection.others_succeed:
                is_later = succeeded["token"][in_pool] > ejection.token
                has_tenant = _includes(_tenants(columns.take(in_pool[is_later])), ejection.tenant)
                changed = ejection._replace(
                    successes_elsewhere=min(PROBE_SPACING, ejection.successes_elsewhere + len(in_pool)),
                    others_succeed=ejection.others_succeed or has_tenant,
                )
                outliers.set_ejection(session, pool, changed)


def on_heartbeat(context: ApplyContext, session: int) -> None:
    """Applies the rules that depend on time or on the pool's members. Also repairs times after a clock rewind."""
    outliers, now_ms = outliers_of(context), context.now_ms
    if session not in outliers.windows.by_session:
        return
    for pool, windows in sorted(outliers.windows.by_session[session].items()):
        kept = {tenant: one for tenant, one in windows.items() if not _is_outdated(one, now_ms)}
        if len(kept) < len(windows):
            outliers.set_windows(session, pool, kept)
        if ejection := outliers.ejections.get(session, pool):
            was_rewound = max(ejection.probe_ms, ejection.fill_ms) > now_ms + LONGEST_PROBE_MS
            if was_rewound or ejection.tenant not in kept or pool.queue not in context.sessions[session].queues:
                outliers.forget(session, pool)
    if ejections := outliers.ejections.by_session.get(session):
        running = _Running(context)
        for pool, ejection in sorted(ejections.items()):
            leased_ms, _ = running.of([session], pool)
            if _any_between(leased_ms, ejection.leased_ms, now_ms - ejection.survival_ms):
                _recover(context, session, pool, ejection)
            elif session == min(outliers.ejections.by_pool[pool]):
                # A review reads the whole pool, so only one of its ejected workers causes it.
                _review(context, pool, running)


def on_session_end(context: ApplyContext, session: int) -> None:
    for pool in sorted(outliers_of(context).windows.by_session.get(session, ())):
        outliers_of(context).forget(session, pool)


class _Running:
    """Samples what workers have leased, during one command."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        self._leases: dict[int, Mapping[HandlerPool, tuple[Ints, Ints]]] = {}

    def of(self, sessions: list[int], pool: HandlerPool) -> tuple[Ints, Ints]:
        """Returns the lease times and the tenants of these workers' unfinished attempts in the pool."""
        self._leases |= {one: _newest_leases(self._context, one) for one in sessions if one not in self._leases}
        found = filter(None, [self._leases[session].get(pool) for session in sessions])
        leased_ms, tenants = zip((arrays.ints([]), arrays.ints([])), *found, strict=True)
        return np.concatenate(leased_ms), np.concatenate(tenants)


class _Peers(NamedTuple):
    """The healthy workers of a pool, with regard to one tenant."""

    are_half: bool
    has_free_slot: bool
    # From a sample of them: whether they run any of the pool's attempts, and the lease times of the tenant's attempts.
    are_busy: bool
    leased_ms: Ints


class _Comparison:
    """Compares workers with the rest of their pool. It caches its counts, so it is valid until windows change."""

    def __init__(self, context: ApplyContext, pool: HandlerPool, running: _Running) -> None:
        self._context = context
        self._pool = pool
        self._running = running
        self._peers: dict[tuple[str, int, tuple[int, int]], _Peers | None] = {}

    def may_eject(self, session: int, tenant: int) -> bool:
        """Whether the pool has healthy workers that are not just busy with the jobs of other tenants."""
        peers = self.peers(session, tenant, _AFFECTED)
        return peers is not None and (not peers.are_busy or len(peers.leased_ms) > 0)

    def revised(self, session: int, ejection: Ejection) -> Ejection | None:
        """Applies this module's table. A few bad jobs on the other workers do not end a confirmed ejection."""
        peers = self.peers(session, ejection.tenant, _FAILING if ejection.is_confirmed else _AFFECTED)
        if peers and (
            peers.are_half
            or ejection.others_succeed
            or peers.has_free_slot
            or _any_between(peers.leased_ms, ejection.leased_ms - _SAME_BURST_MS, keys.MAX_MS)
        ):
            return ejection._replace(is_partial=not peers.are_half)
        return None

    def peers(self, session: int, tenant: int, threshold: tuple[int, int]) -> _Peers | None:
        """Describes the workers that are below the threshold, if there are any.

        Only workers that can take over the session's work count: they serve its namespaces, and are not draining.
        """
        case = self._context.worker_groups.handlers_of(session).namespace, tenant, threshold
        if case not in self._peers:
            self._peers[case] = self._find_peers(*case)
        return self._peers[case]

    def _find_peers(self, namespace: str, tenant: int, threshold: tuple[int, int]) -> _Peers | None:
        context, pool = self._context, self._pool
        members = {
            session
            for handlers in context.worker_groups.serving(pool.queue)
            if handlers.takes(pool.handler, namespace)
            for session in context.worker_groups.members(pool.queue, handlers)
            if not context.sessions[session].draining
        }
        healthy = members.difference(outliers_of(context).ejections.by_pool.get(pool, ()))
        for session, windows in outliers_of(context).windows.by_pool.get(pool, {}).items():
            if _fails_too(windows, tenant, threshold, is_idle=session not in context.occupancy.leased):
                healthy.discard(session)
        if not healthy:
            return None
        leased, slots = context.occupancy.leased, context.occupancy.slots
        leased_ms, tenants = self._running.of(nsmallest(_SAMPLED_WORKERS, healthy), pool)
        return _Peers(
            are_half=2 * len(healthy) >= len(members),
            has_free_slot=any(leased.get(one, 0) < slots.get(one, 1) for one in healthy),
            are_busy=len(tenants) > 0,
            leased_ms=leased_ms if tenant == _OTHER_TENANTS else leased_ms[tenants == tenant],
        )


def _count_failures(context: ApplyContext, session: int, pool: HandlerPool, tenants: Ints) -> list[int]:
    """Adds a failure for each item of `tenants`, and returns the keys of the changed windows that are now failing."""
    windows, added = dict(outliers_of(context).windows.get(session, pool) or {}), dict[int, int]()
    for tenant, count in arrays.counts_by_value(tenants).items():
        key = tenant if tenant in windows or len(windows) < _MAX_TENANTS else _OTHER_TENANTS
        windows.setdefault(key, Window())
        added[key] = added.get(key, 0) + count * _ONE
    for key, more in added.items():
        failures, successes = windows[key].failures + more, windows[key].successes
        total = max(_WINDOW_SIZE, failures + successes)
        scaled = failures * _WINDOW_SIZE // total
        windows[key] = Window(scaled, min(successes, _WINDOW_SIZE - scaled), context.now_ms)
    outliers_of(context).set_windows(session, pool, windows)
    return [key for key in added if _exceeds(windows[key], _FAILING)]


def _with_successes(windows: Mapping[int, Window], more: int) -> dict[int, Window]:
    """Adds successes. Drops the windows of a few stray failures, so that those cause no work for each success."""
    return {
        tenant: Window(failures, successes + more, failed_ms)
        for tenant, (failures, successes, failed_ms) in windows.items()
        if failures >= _FAILING[0] * _ONE or failures + successes >= _WINDOW_SIZE or successes + more < 2 * failures
    }


def _new_ejection(context: ApplyContext, tenant: int, failed: ExecutionBatch, last: Failure) -> Ejection:
    leased_ms, now_ms = failed["leased_ms"], context.now_ms
    return Ejection(
        tenant=tenant,
        since_ms=now_ms,
        token=context.token,
        leased_ms=int(leased_ms.max()),
        survival_ms=survival_ms(now_ms - int(leased_ms.min())),
        execution=failed.ids.item(-1),
        probe_ms=now_ms + FIRST_PROBE_MS,
        fill_ms=now_ms + FILL_MS,
        ends_jobs=last.permanent,
    )


def _note_failed_probes(
    context: ApplyContext, session: int, pool: HandlerPool, ejection: Ejection, failed: ExecutionBatch
) -> None:
    if count := int(np.count_nonzero(failed["token"] > ejection.token)):
        changed = ejection._replace(failed_probes=ejection.failed_probes + count, execution=failed.ids.item(-1))
        outliers_of(context).set_ejection(session, pool, changed)


def _note_own_success(context: ApplyContext, session: int, pool: HandlerPool, ejection: Ejection, token: int) -> None:
    """A probe's success ends the ejection. An older attempt may have begun before the fault, so it proves less."""
    outliers = outliers_of(context)
    if token > ejection.token:
        _recover(context, session, pool, ejection)
    elif not (ejection.failed_probes or _exceeds(outliers.windows.by_pool[pool][session][ejection.tenant], _FAILING)):
        outliers.set_ejection(session, pool, None)


def _recover(context: ApplyContext, session: int, pool: HandlerPool, ejection: Ejection) -> None:
    """Ends an ejection. If it was brief, the worker's windows stay open and begin with successes.

    The cause was then probably one large report, whose successes came before any window could count them. Without a
    window, the next such report would eject the worker again.
    """
    tenants = () if ejection.is_lasting else outliers_of(context).windows.by_pool[pool][session]
    outliers_of(context).set_ejection(session, pool, None)
    outliers_of(context).set_windows(session, pool, dict.fromkeys(tenants, Window(0, _WINDOW_SIZE, context.now_ms)))


def _revise_all(context: ApplyContext, pool: HandlerPool, comparison: _Comparison) -> None:
    for session, ejection in sorted(outliers_of(context).ejections.by_pool.get(pool, {}).items()):
        outliers_of(context).set_ejection(session, pool, comparison.revised(session, ejection))


def _review(context: ApplyContext, pool: HandlerPool, running: _Running) -> None:
    """Checks a pool's ejections against its current members, and against the attempts that those have run for long."""
    outliers, comparison = outliers_of(context), _Comparison(context, pool, running)
    _revise_all(context, pool, comparison)
    unproven = sorted(item for item in outliers.ejections.by_pool.get(pool, {}).items() if not item[1].others_succeed)
    first = context.index % max(1, len(unproven))
    for session, ejection in (unproven[first:] + unproven[:first])[:_SAMPLED_WORKERS]:
        peers = comparison.peers(session, ejection.tenant, _AFFECTED)
        from_ms, until_ms = ejection.leased_ms - _SAME_BURST_MS, context.now_ms - ejection.survival_ms
        if peers and _any_between(peers.leased_ms, from_ms, until_ms):
            outliers.set_ejection(session, pool, ejection._replace(others_succeed=True))
        elif not comparison.may_eject(session, ejection.tenant):
            outliers.set_ejection(session, pool, None)


def _newest_leases(context: ApplyContext, session: int) -> Mapping[HandlerPool, tuple[Ints, Ints]]:
    """Returns, by pool, the lease time and the tenant of each profile in the session's newest lease blocks."""
    if not (blocks := lease_blocks.newest(context, session)):
        return {}
    columns = context.catalog.columns(arrays.ints([profile for block in blocks for profile in block.profiles]))
    leased_ms = arrays.ints([block.leased_ms for block in blocks]).repeat([len(block.profiles) for block in blocks])
    tenants, pools = _tenants(columns), sorted({*map(_pool_of, columns.counts)})
    return {pool: (leased_ms[in_pool], tenants[in_pool]) for pool, in_pool in _by_pool(columns, pools)}


def _fails_too(windows: Mapping[int, Window], tenant: int, threshold: tuple[int, int], *, is_idle: bool) -> bool:
    """Whether a worker fails this tenant's jobs, or shows the signs of an outage with the jobs of other tenants.

    The signs are failures without any success: of several tenants, or on a worker where nothing else still runs.
    """
    if _exceeds(windows.get(tenant) or windows.get(_OTHER_TENANTS), threshold):
        return True
    if any(one.successes for one in windows.values()):
        return False
    least, _ = threshold
    if is_idle:
        return sum([one.failures for one in windows.values()]) >= least * _ONE
    return tenant == _OTHER_TENANTS and len(windows) >= least


def _exceeds(window: Window | None, threshold: tuple[int, int]) -> bool:
    if window is None:
        return False
    failures, percent = threshold
    return window.failures >= failures * _ONE and 100 * window.failures >= percent * (
        window.failures + window.successes
    )


def _is_outdated(window: Window, now_ms: int) -> bool:
    """A failure in the future is from before a rewind of the clock, and is outdated too."""
    is_outweighed = window.successes >= _WINDOW_SIZE and not _exceeds(window, _AFFECTED)
    return not 0 <= now_ms - window.failed_ms <= (_FORGOTTEN_MS if is_outweighed else DAY_MS)


def _any_between(times_ms: Ints, from_ms: int, until_ms: int) -> bool:
    return bool(np.count_nonzero((from_ms <= times_ms) & (times_ms <= until_ms)))


def _includes(tenants: Ints, tenant: int) -> bool:
    return bool(len(tenants) if tenant == _OTHER_TENANTS else np.count_nonzero(tenants == tenant))


def _tenants(columns: ProfileColumns) -> Ints:
    return (columns["namespace"] << _TENANT_BITS) ^ columns["tenant"]


def _pool_of(traits: Traits) -> HandlerPool:
    return HandlerPool(traits.source.queue, traits.source.handler)


def _by_pool(columns: ProfileColumns, pools: list[HandlerPool]) -> Iterator[tuple[HandlerPool, Ints]]:
    """Yields each of the pools with the positions of its items."""
    if numbers := {pool: number for number, pool in enumerate(pools)}:
        for number, positions in arrays.positions_by_value(columns.each(lambda one: numbers.get(_pool_of(one), -1))):
            if number >= 0:
                yield pools[number], positions
