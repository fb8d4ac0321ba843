"""Builds the cluster's health report, which both the dashboard and `raftsched cluster status` show.

The report has a verdict (HEALTHY, UNHEALTHY or UNKNOWN) and a list of problems. The verdict is UNKNOWN if no problem
was found but a bounded search stopped early.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from raftsched.api.executions.failure_ranking import FailureRanker
from raftsched.api.health import alerting
from raftsched.api.health.failures import add_failure_groups, dead_letter_problems, failing_problems
from raftsched.api.health.hosts import host_problems, standard_error_problems
from raftsched.api.health.hung_runs import hung_problems
from raftsched.api.health.nodes import node_problems
from raftsched.api.health.paces import pace_problems
from raftsched.api.health.schedules import schedule_problems
from raftsched.api.health.storage import assess_storage
from raftsched.api.health.unserved import unserved_problems
from raftsched.api.health.workers import absence_problems, reported_problems, without_workers_faults, worker_problems
from raftsched.api.ports import Core
from raftsched.api.schedules.preview import registered_plan
from raftsched.dispatch.cluster_view import ClusterView
from raftsched.model.phrases import counted
from raftsched.state.queries.backlogs import queue_figures
from raftsched.state.queries.ejections import ejected_workers
from raftsched.state.queries.failing import MAX_FOUND, failing_jobs
from raftsched.state.queries.hosts import hosts_in_trouble
from raftsched.state.queries.hung_runs import hung_runs
from raftsched.state.queries.limits import limit_warning
from raftsched.v1 import cluster_pb2, job_pb2
from raftsched.v1.alert_pb2 import ALERT_KIND_GRANT_EXPIRING, ALERT_KIND_STANDARD_ERROR, Alert
from raftsched.v1.cluster_pb2 import GetHealthResponse, HealthProblem

# A scan that costs more than COSTLY_WORK (roughly in microseconds), or stops early, is cached for REUSED_MS.
COSTLY_WORK = 10_000
REUSED_MS = 5_000


class _Scan(NamedTuple):
    """The result of one scan of the replicated state.

    `is_partial` says that a search stopped early. `reused_ms` is the time range in which the result may be reused.
    `is_crowded` says that minor failures have used up part of a search for dead letters that stopped early.
    """

    problems: list[HealthProblem]
    alarms: list[Alert]
    is_partial: bool
    applied_index: int
    reused_ms: range
    warning: str = ""
    is_crowded: bool = False


class HealthChecker:
    """Builds health reports for one server. Runs one scan at a time, and caches the result of an expensive scan."""

    def __init__(self, core: Core, wall_ms: Callable[[], int]) -> None:
        self._core = core
        self._wall_ms = wall_ms
        self._ranker = FailureRanker(core)
        self._scan_lock = asyncio.Lock()
        self._latest = _Scan([], [], is_partial=True, applied_index=0, reused_ms=range(0))

    async def verdict(
        self, known: ClusterView, alarms: Sequence[cluster_pb2.Alarm], read: job_pb2.ReadOptions
    ) -> GetHealthResponse:
        """Returns the health report.

        A node that is not in the state SERVING, for example without a quorum, reports only the problems of nodes. Its
        data about jobs and queues may be stale.
        """
        problems = list(node_problems(known))
        if known.health != cluster_pb2.NODE_HEALTH_SERVING:
            summary = f"Node {known.node_id} is not serving, so it cannot check jobs and queues."
            return GetHealthResponse(
                verdict="VERDICT_UNHEALTHY", summary=summary, problems=problems, index=known.applied_index
            )
        async with self._scan_lock:
            now_ms = max(self._wall_ms(), known.now_ms)
            if now_ms not in self._latest.reused_ms or read.linearizable or self._latest.applied_index < read.min_index:
                self._latest = await asyncio.to_thread(self._scan, now_ms)
                if self._latest.is_crowded:
                    dead_letters = await self._ranker.newest_dead_letters(MAX_FOUND, read)
                    self._latest = await asyncio.to_thread(self._scan, now_ms, dead_letters)
            scan = self._latest
        # A grant that expires is announced, but is no problem: short-lived tokens are meant to expire.
        recorded = [one for one in scan.alarms if one.kind != ALERT_KIND_GRANT_EXPIRING]
        expiring = len(scan.alarms) - len(recorded)
        with self._core.store.read() as view:
            storage, storage_problems = assess_storage(known, view, now_ms)
        detailed = storage_problems + scan.problems
        problems += alerting.alarm_problems(known.node_id, alarms, recorded, reported=problems + detailed) + detailed
        if problems:
            verdict, summary = "UNHEALTHY", "The cluster needs attention."
        elif scan.is_partial:
            verdict, summary = (
                "UNKNOWN",
                "No problem was found, but there were too many runs or queues to check them all.",
            )
        else:
            nodes = counted(len(known.peers), "node")
            alerts = "no open alerts except about expiry" if expiring else "no open alerts"
            verdict, summary = "HEALTHY", f"{nodes} connected, no failing runs, no dead letters and {alerts}."
        if expiring:
            summary += f" `raftsched alert list` announces the expiry of {counted(expiring, 'grant')}."
        if scan.warning:
            summary += f" {scan.warning}"
        return GetHealthResponse(
            verdict=f"VERDICT_{verdict}", summary=summary, problems=problems, index=scan.applied_index, storage=storage
        )

    def _scan(self, now_ms: int, dead_letters: Sequence[int] = ()) -> _Scan:
        machine = self._core.machine
        with self._core.store.read() as view:
            ejected = ejected_workers(view)
            failing = without_workers_faults(view, failing_jobs(view, now_ms, dead_letters), ejected)
            figures = queue_figures(view, machine.queues, now_ms)
            # A host's problem says more than its alarm, or than the problem of its waiting runs.
            hosts, alarms = [*hosts_in_trouble(view, machine)], alerting.open_alarms(view)
            named = {host.name for host in hosts}
            unserved, is_partial = unserved_problems(view, machine, figures, now_ms, but=named)
            unregistered, has_unread_reports = schedule_problems(view)
            warnings = [one for one in alarms if one.kind == ALERT_KIND_STANDARD_ERROR]
            alarms = [one for one in alarms if one.kind != ALERT_KIND_STANDARD_ERROR and one.queue not in named]
            failures, minor_failures = failing_problems(view, failing)
            hung, hung_work = hung_runs(view, now_ms, partial(registered_plan, view))
            hanging = hung_problems(view, hung)
            problems = [
                *alerting.channel_problems(view),
                *host_problems(hosts),
                *absence_problems(view, machine),
                *reported_problems(machine),
                *worker_problems(view, ejected),
                *pace_problems(view, machine),
                *hanging,
                *failures,
                *unserved,
                *unregistered,
                *standard_error_problems(view, warnings),
                *dead_letter_problems(view),
                *alerting.rule_problems(view),
                *minor_failures,
            ]
            add_failure_groups(view, [one for one in problems if one not in hanging])
            is_partial |= failing.is_partial or has_unread_reports
            work = failing.work + hung_work + 3 * len(machine.queues.ready_since_ms) + view.entries(view.tables.alerts)
            reused_ms = range(now_ms, now_ms + REUSED_MS * (is_partial or work > COSTLY_WORK))
            index, warning = view.state().applied_index, limit_warning(view)
            return _Scan(problems, alarms, is_partial, index, reused_ms, warning, failing.is_crowded)
