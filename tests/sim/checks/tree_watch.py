"""Checks trees of jobs: no child is made twice, no wake-up is lost, and a cancel or delete takes a whole tree.

The trees are rebuilt from payloads and execution rows. The cluster's own records and counts of families are not used.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from raftsched.model import levels, sleeps
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import TOKEN_POSITION_BITS, Machine
from raftsched.store import keys, rows
from raftsched.v1 import child_pb2
from tests.sim.checks.accounting import OVER
from tests.sim.checks.final_checks import StateView
from tests.sim.checks.journal_watch import JournalWatch
from tests.sim.checks.ledger import Ledger
from tests.sim.world.timeline import Violation

CHECK_EVERY_MS = 500
# Each cleanup is a list of one, with a number from here on in `Origin.spawn`.
FIRST_CLEANUP = 100


class Origin(NamedTuple):
    """The payload of a job in a tree. A root has only zeros, except that `position` numbers the sends with keys."""

    depth: int = 0
    parent: int = 0
    spawn: int = 0
    # The token of the attempt that has uploaded the list, the list's length, and the job's place in it.
    token: int = 0
    size: int = 0
    position: int = 0

    @property
    def is_cleanup(self) -> bool:
        return self.spawn >= FIRST_CLEANUP

    @classmethod
    def parse(cls, payload: str) -> "Origin":
        return cls(*map(int, payload.split()))

    def payload(self) -> bytes:
        return " ".join(map(str, self)).encode()


class TreeWatch:
    """Compares the responses to clients and handlers with the state. Raises Violation."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.journals = JournalWatch()
        # By (execution, token): the wait that had the outcome SUSPEND.
        self.waits: dict[tuple[int, int], child_pb2.CheckWaitRequest] = {}
        # By (parent job, spawn): the sizes that SpawnChildren has returned.
        self.sizes: defaultdict[tuple[int, int], set[int]] = defaultdict(set)
        # The jobs whose signal is confirmed, and the log index of each job's confirmed cancel.
        self.signalled: set[int] = set()
        # The roots for which a replay was requested that forgets the signal. It may land after a later signal.
        self.may_lose_signal: set[int] = set()
        self.cancelled: dict[int, int] = {}
        # The roots whose whole trees are known and have ended for good, so that the checks can do without their rows.
        self.deletable: set[int] = set()
        # For each root that a client has tried to delete: whether that is confirmed.
        self.deleted: dict[int, bool] = {}
        # For each parent job: whether it names cleanups, skips claims and loops. Its first lease decides that.
        self.is_long: dict[int, bool] = {}
        # For each job that has continued as new: the tokens of the leases in its second round.
        self.second_round: defaultdict[int, set[int]] = defaultdict(set)
        self._origins: dict[int, Origin] = {}
        self._children: defaultdict[int, list[int]] = defaultdict(list)
        self._checked_ms = 0

    def entry_applied(self, machine: Machine, _entry: bytes) -> None:
        """Checks now and then, but not while timers are due: those may still create children and wake parents."""
        deadline_ms = machine.next_deadline_ms()
        is_idle = deadline_ms is None or deadline_ms > machine.now_ms
        if is_idle and machine.now_ms >= self._checked_ms + CHECK_EVERY_MS:
            self._checked_ms = machine.now_ms
            self._check(StateView(machine, machine._store))

    def check_finally(self, view: StateView) -> str:
        """Returns a summary."""
        self._check(view)
        executions = self._ledger.archive.executions | view.executions()
        for token, execution in sorted(self._ledger.granted):
            if self.deleted and execution not in executions:
                continue
            job = executions[execution].job
            for ancestor in () if self._origins[job].is_cleanup else self._ancestors(job):
                if ancestor in self.cancelled and token >> TOKEN_POSITION_BITS > self.cancelled[ancestor]:
                    raise Violation(f"execution {execution} was leased after the cancel of its ancestor {ancestor}")
        # Retention may have cut a tree apart before its deletion.
        removed = {row.job for row in self._ledger.archive.executions.values()}
        for job in (job for job in view.jobs() if not self._origins[job].is_cleanup):
            if self.deleted.get((line := [job, *self._ancestors(job)])[-1]) and removed.isdisjoint(line[1:]):
                raise Violation(f"job {job} has outlasted the deletion of its tree {line[-1]}")
        return f"{len(self._origins)} jobs in trees"

    def _has_ended(self, job: int, states: dict[int, int]) -> bool:
        return states.get(job) in OVER and all(self._has_ended(child, states) for child in self._children[job])

    def _ancestors(self, job: int) -> Iterator[int]:
        while job := self._origins[job].parent:
            yield job

    def _check(self, view: StateView) -> None:
        archive = self._ledger.archive
        payloads = {keys.unpack_id(key): value.decode() for key, value in view.table("payloads")} | archive.payloads
        for job in sorted(payloads.keys() - self._origins.keys()):
            self._origins[job] = Origin.parse(payloads[job])
            self._children[self._origins[job].parent].append(job)
        self._check_lists()
        executions = dict(sorted((archive.executions | view.executions()).items()))
        jobs = archive.jobs | view.jobs()
        states = {job: ExecutionState.CANCELLED for job, row in jobs.items() if row.state == rows.JOB_CANCELLED}
        states |= {row.job: row.status for row in executions.values()}
        if view.machine.level >= levels.DELETED_DESCENDANTS:
            final = (root for root in self._children[0] if states.get(root) != ExecutionState.DEAD_LETTER)
            self.deletable = {root for root in final if root not in archive.jobs and self._has_ended(root, states)}
        for number, row in executions.items():
            children = {child: states.get(child) for child in self._children[row.job]}
            if row.status == ExecutionState.SUCCEEDED and not OVER.issuperset(children.values()):
                raise Violation(f"execution {number} has succeeded before its children ended: {children}")
            if row.status not in OVER and children.keys() & archive.jobs.keys():
                raise Violation(f"retention has removed a child of the unfinished execution {number}")
            # Without a token, it was never leased, and is deferred by its job key.
            is_snoozed = row.status == ExecutionState.SNOOZED and row.token
            # A late duplicate of CheckWait may have ended the wait. The report is then a plain snooze of 1 ms.
            if is_snoozed and row.changed_ms > view.machine.now_ms + 1 and self._is_wait_over(number, row, children):
                raise Violation(f"a wake-up is lost: execution {number} still waits, with the children {children}")

    def _check_lists(self) -> None:
        lists: defaultdict[tuple[int, int], list[Origin]] = defaultdict(list)
        for origin in self._origins.values():
            if origin.parent:
                lists[origin.parent, origin.spawn].append(origin)
        for spawn in sorted({*lists, *self.sizes}):
            made = lists[spawn]
            if len({origin.position for origin in made}) < len(made):
                raise Violation(f"a child is made twice: {made}")
            if made and made != [made[0]._replace(position=position) for position in range(made[0].size)]:
                raise Violation(f"the children are not those of one whole list: {made}")
            if self.sizes[spawn] - {len(made)}:
                raise Violation(f"(job, spawn) {spawn} has {len(made)} children, not {self.sizes[spawn]}")

    def _is_wait_over(self, number: int, row: rows.ExecutionRow, children: dict[int, int | None]) -> bool:
        wait = self.waits.get((number, row.token))
        if wait is None:
            # The handler has returned.
            return OVER.issuperset(children.values())
        if wait.signal:
            return not sleeps.is_reserved(wait.signal) and row.job in self.signalled - self.may_lose_signal
        states = {state for child, state in children.items() if self._origins[child].spawn == wait.through_spawn}
        return states <= OVER or (wait.fail_fast and bool(states & OVER - {ExecutionState.SUCCEEDED}))
