"""Checks that workers lease only their own handlers and namespace, and that poison jobs are isolated.

An execution that kills its workers must become a dead letter within six crashes, and only after it ran alone.
"""

from collections import Counter, defaultdict

from raftsched.model.limits import MAX_LOST_LEASES
from raftsched.model.losses import Losses
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions import loss_rows
from tests.sim.world.timeline import Violation

_LEASED = (ExecutionState.LEASED, ExecutionState.RUNNING)
MOST_CRASHES = 6


class WorkerGroupWatch:
    """Tracks every lease independently of the state machine. Raises Violation."""

    def __init__(self) -> None:
        # The number of executions that became dead letters for killing workers.
        self.culprits = 0
        # The number of leases to workers that are restricted to a namespace.
        self.confined = 0
        self._leased: defaultdict[int, set[int]] = defaultdict(set)
        # The executions that have shared their worker with another execution during their current lease.
        self._accompanied: set[int] = set()
        # By execution: the sessions that expired while leasing it, since a worker last reported on it.
        self._crashes: Counter[int] = Counter()
        self._losses: dict[int, Losses] = {}

    def changed(self, context: ApplyContext, execution: int, old: bytes, new: bytes) -> None:
        """Checks an execution's row that is about to change from `old` to `new`."""
        before, after = rows.ExecutionRow.unpack(old), rows.ExecutionRow.unpack(new)
        if (before.status in _LEASED) == (after.status in _LEASED):
            return
        leased = self._leased[after.session]
        if after.status in _LEASED:
            self._check_worker(context, execution, after.session, new[rows.EXECUTION_PROFILE])
            if self._crashes[execution] >= MOST_CRASHES:
                raise Violation(f"execution {execution} runs again after {MOST_CRASHES} crashes")
            leased.add(execution)
            if len(leased) > 1:
                self._accompanied |= leased
            return
        if after.lost_leases > before.lost_leases:
            self._lost(context, execution, after)
        elif after.status != ExecutionState.PENDING:
            del self._crashes[execution]
        leased.discard(execution)
        self._accompanied.discard(execution)

    def _check_worker(self, context: ApplyContext, execution: int, session: int, profile: bytes) -> None:
        settings = context.catalog.profile(profile).message
        if settings.handler not in context.worker_groups.handlers_of(session):
            raise Violation(f"execution {execution} was leased to a worker without the handler {settings.handler}")
        # The worker's name contains its namespace, so this check does not rely on the stored grant or session.
        if namespace := context.sessions[session].worker.partition("@")[2]:
            self.confined += 1
            if namespace != settings.namespace:
                raise Violation(f"execution {execution} was leased to a worker of another namespace, {namespace}")

    def _lost(self, context: ApplyContext, execution: int, row: rows.ExecutionRow) -> None:
        if (losses := loss_rows.get(context.writer, keys.pack_id(execution))) != self._losses.get(execution, Losses()):
            # The attempt has made progress, or has run for long.
            self._losses[execution], self._crashes[execution] = losses, 0
        self._crashes[execution] += context.sessions[row.session].expiry_ms <= context.now_ms
        may_repeat = not context.catalog.by_id([row.profile])[0].at_most_once_grace_ms
        if row.status == ExecutionState.DEAD_LETTER and row.lost_leases < MAX_LOST_LEASES and may_repeat:
            if execution in self._accompanied:
                raise Violation(f"execution {execution} became a dead letter for a crash that another may have caused")
            self.culprits += 1
