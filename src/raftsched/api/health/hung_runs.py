"""Finds the health problems about runs that hang, and make their jobs miss tick after tick."""

from collections.abc import Sequence
from functools import partial

from raftsched.api.health.failures import job_phrase, place_phrase
from raftsched.api.health.problems import first_few, problem
from raftsched.state.queries.hung_runs import HungRun
from raftsched.state.queries.jobs import get_profile
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.cluster_pb2 import HealthProblem


def hung_problems(view: View, hung: Sequence[HungRun]) -> list[HealthProblem]:
    return first_few(
        hung,
        partial(_describe, view),
        "jobs with a run that seems to hang",
        "execution list --state running --namespace '*'",
    )


def _describe(view: View, hung: HungRun) -> HealthProblem:
    (execution_row,) = ExecutionReader(view).get_all([keys.pack_id(hung.execution)])
    profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
    effect = f"skipped at least {hung.skips:,} ticks in a row"
    if hung.waiting:
        effect = f"not run at least {hung.skips + hung.waiting:,} ticks in a row"
    return problem(
        "HUNG_RUN",
        f"{job_phrase(view, hung.job, profile.handler)}{place_phrase(profile.namespace)} has {effect},"
        f" because execution {hung.execution} seems to hang.",
        "If it hangs, cancel the execution, and set a run timeout.",
        f"execution get {hung.execution}",
        since_ms=hung.since_ms,
        queue=profile.queue,
        handler=profile.handler,
        job_id=hung.job,
        execution_id=hung.execution,
    )
