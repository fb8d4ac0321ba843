"""Checks that a fencing token names one lease, and that the lease reaches its own worker as it was granted."""

from raftsched.state.context import ApplyContext
from raftsched.store import rows
from tests.sim.world.timeline import Violation


class LeaseWatch:
    """Compares the executions' rows with what the workers decode. Raises Violation."""

    def __init__(self) -> None:
        # By token: the session, and the own token of the command that has granted the lease.
        self._owners: dict[int, tuple[int, int]] = {}
        # By token, until a worker receives the lease: the handler and the tenant of each execution.
        self._undelivered: dict[int, dict[int, tuple[str, str]]] = {}
        # The (execution, token) of the attempts that became snoozes while a breaker was open, which may spare failures.
        self.spared: set[tuple[int, int]] = set()

    def granted(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        row = rows.ExecutionRow.unpack(execution_row)
        owner = row.session, context.token
        if self._owners.setdefault(row.token, owner) != owner:
            raise Violation(f"two leases have the token {row.token}")
        settings = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).message
        self._undelivered.setdefault(row.token, {})[execution] = settings.handler, settings.tenant

    def snoozed(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        if any(one.is_breaker for one in context.limits.circuits.described().values()):
            self.spared.add((execution, rows.ExecutionRow.unpack(execution_row).token))

    def received(self, session: int, token: int, executions: dict[int, tuple[str, str]]) -> None:
        if (granted := self._undelivered.pop(token, None)) != executions:
            raise Violation(f"lease {token} arrived as {executions}, but was granted as {granted}")
        if self._owners[token][0] != session:
            raise Violation(f"session {session} got lease {token}, which belongs to another session")
