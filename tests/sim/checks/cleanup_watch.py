"""Checks cleanups: each one of a cancelled flow runs as one job, after the rest of the flow's tree has stopped.

A cleanup is known by its payload. The cluster's own records of families are not used.
"""

from collections import defaultdict
from collections.abc import Iterator

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import rows
from tests.sim.actors.worker_state import LeasedExecution
from tests.sim.checks.accounting import OVER
from tests.sim.checks.ledger import Ledger
from tests.sim.checks.tree_watch import Origin
from tests.sim.world.timeline import Violation


class CleanupWatch:
    """Compares the confirmed calls of handlers with the leases that follow. Raises Violation."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        # By job: the cleanups that are confirmed and will not be withdrawn.
        self.named: defaultdict[int, set[Origin]] = defaultdict(set)
        self.withdrawn: set[Origin] = set()
        self.begun: list[LeasedExecution] = []
        # The jobs whose execution was cancelled, and the parent of each job that was leased.
        self._cancelled: set[int] = set()
        self._parents: dict[int, int] = {}
        # The job of each cleanup that was leased, and the jobs whose latest execution has ended.
        self._jobs: dict[Origin, int] = {}
        self._ended: set[int] = set()
        # By (execution, token): the row at that lease.
        self._leases: dict[tuple[int, int], rows.ExecutionRow] = {}

    def execution_changed(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        row = rows.ExecutionRow.unpack(execution_row)
        if row.status in OVER and not row.replayed_as:
            self._ended.add(row.job)
        if row.status == ExecutionState.CANCELLED:
            self._cancelled.add(row.job)
        elif row.status == ExecutionState.LEASED:
            origin = Origin.parse(
                context.writer.get(context.tables.payloads, execution_row[rows.EXECUTION_JOB]).decode()
            )
            self._parents[row.job], self._leases[execution, row.token] = origin.parent, row
            self._ended.discard(row.job)
            if origin.is_cleanup:
                self._check_start(context, row.job, origin)

    def unfinished(self) -> Iterator[Origin]:
        """Yields the cleanups of cancelled flows that have not ended."""
        for job in sorted(self._cancelled & self.named.keys()):
            yield from (one for one in sorted(self.named[job]) if self._jobs.get(one) not in self._ended)

    def _check_start(self, context: ApplyContext, job: int, cleanup: Origin) -> None:
        flow = cleanup.parent
        if flow not in self._cancelled or cleanup in self.withdrawn:
            raise Violation(f"job {job} runs a cleanup that is withdrawn, or whose flow {flow} is not cancelled")
        if cleanup not in self._jobs:
            self._ledger.count("cleanups")
        if self._jobs.setdefault(cleanup, job) != job:
            raise Violation(f"a cleanup of job {flow} has two jobs: {self._jobs[cleanup]} and {job}")
        for other in self.unfinished():
            if other.parent != flow and self._is_within(other.parent, flow):
                raise Violation(f"a cleanup of job {flow} has overtaken that of its descendant {other.parent}")
        self.begun = [one for one in self.begun if not one.is_over]
        for one in self.begun:
            row = self._leases[one.execution, one.token]
            # After the grant timeout, a delayed heartbeat may have lost the lease.
            is_held = (session := context.sessions.get(row.session)) and (
                context.now_ms < row.leased_ms + session.ttl_ms // 2
            )
            if is_held and row.job not in self._jobs.values() and self._is_within(row.job, flow):
                raise Violation(f"a cleanup of job {flow} has begun beside the handler of job {row.job}")

    def _is_within(self, job: int, top: int) -> bool:
        return job == top or (job != 0 and self._is_within(self._parents[job], top))

    def check_finally(self) -> None:
        for cleanup in self.unfinished():
            raise Violation(f"a cleanup of the cancelled job {cleanup.parent} has not run: {cleanup}")
