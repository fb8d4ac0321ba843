"""Checks at every lease that a job has no more handlers than its overlap policy allows, replays included.

A handler counts from its lease until the cluster knows that it has stopped. Triggers may ignore the policy, so they are
left out.
"""

from collections import defaultdict

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import rows
from raftsched.store.jobs import job_table, key_holders
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.world.timeline import Violation


class OverlapWatch:
    """Raises Violation."""

    def __init__(self) -> None:
        # For each unfinished execution: its job's profile when it first became ready. An update of the job does not
        # affect the executions that were ready before.
        self._profiles: dict[int, bytes] = {}
        # By job and profile: the leased executions, and the (execution, token) of handlers that may be stopping.
        self._leased: defaultdict[tuple[int, bytes], set[int]] = defaultdict(set)
        self._ended: defaultdict[tuple[int, bytes], set[tuple[int, int]]] = defaultdict(set)

    def changed(self, context: ApplyContext, execution: int, execution_row: bytes) -> None:
        """Checks an execution's row that is about to be written."""
        row = rows.ExecutionRow.unpack(execution_row)
        is_new = row.status == ExecutionState.PENDING and not row.token
        if is_new and row.cause != execution_pb2.EXECUTION_CAUSE_TRIGGER:
            job_row = job_table.get(context.writer, execution_row[rows.EXECUTION_JOB])
            if job_row and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
                self._profiles[execution] = job_row[rows.JOB_PROFILE]
        if (profile := self._profiles.get(execution)) is None:
            return
        leased, ended = self._leased[row.job, profile], self._ended[row.job, profile]
        if row.status not in (ExecutionState.LEASED, ExecutionState.RUNNING):
            if execution in leased:
                leased.remove(execution)
                ended.add((execution, row.token))
            if row.status in TERMINAL:
                del self._profiles[execution]
        elif execution not in leased:
            leased.add(execution)
            ended &= {(one, it.token) for one, _ in ended for it in key_holders.handlers_of(context.writer, one)}
            job_row = job_table.get(context.writer, execution_row[rows.EXECUTION_JOB])
            if job_row and job_row[rows.JOB_PROFILE] == profile:
                settings = context.catalog.profile(profile).message
                most = settings.overlap_limit if settings.overlap == job_pb2.OVERLAP_POLICY_ALLOW else 1
                if 0 < most < len(leased) + len(ended):
                    others = sorted([*leased - {execution}, *(one for one, _ in ended)])
                    raise Violation(f"job {row.job} runs beside itself: execution {execution} beside {others}")
