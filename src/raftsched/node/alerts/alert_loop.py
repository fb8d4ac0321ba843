"""The background loop that looks for alerts to raise or resolve, and proposes them as ReportAlerts commands.

Three *watches* do the looking: `AlarmWatch` for conditions of the cluster, `JobWatch` for jobs that are overdue, and
`SummaryWatch` for the alerts that stand in for many jobs at once. Only one report is in flight at a time. The loop is
idle while the node is not serving.
"""

from collections.abc import Callable
from itertools import islice

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.alerting_pb2 import ReportAlerts
from raftsched.model import alerts
from raftsched.node.alerts.alarm_watch import AlarmWatch
from raftsched.node.alerts.circuit_log import CircuitLog
from raftsched.node.alerts.job_watch import JobWatch
from raftsched.node.alerts.summary_watch import SummaryWatch
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import CredentialStatus
from raftsched.raft.ports import Clock
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.v1 import cluster_pb2

# The engine is polled at least once a second, so this interval adds no wake-ups to an idle node.
CHECK_EVERY_S = 0.9
BUSY_PAUSE_S = 0.05
_SUMMARIES_PER_REPORT = 100


class AlertLoop:
    """The engine polls this loop on every node. `refusal` returns the error that refuses new work, or None."""

    def __init__(
        self,
        config: NodeConfig,
        machine: Machine,
        submit: Submit,
        clock: Clock,
        view: Callable[[], ClusterView],
        refusal: Callable[[], Exception | None],
        credential_status: Callable[[], CredentialStatus],
    ) -> None:
        self._settings = config.alerts
        self._certificates = lambda: credential_status().expiries
        self._credential_problems = lambda: credential_status().problems
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._view = view
        self._refusal = refusal
        self._poll_at_s = self._alarms_at_s = 0.0
        self._is_busy = self._is_reporting = False
        self._alarms = AlarmWatch(machine, self._settings, self._certificates, self._credential_problems)
        self._jobs, self._summaries = JobWatch(machine), SummaryWatch(machine)
        self._circuit_log = CircuitLog(machine)
        # The term for which the alarm watch was created. `_jobs_basis` is what the other two watches were created for:
        # the term, the alert rules, and the progress of any clock rewind. A watch is replaced when its values change.
        self._alarms_term = 0
        self._jobs_basis: tuple[object, ...] = ()

    def poll(self, now_s: float) -> float | None:
        """Runs the watches if they are due.

        Returns the seconds until the next poll if they have work left, and otherwise None.
        """
        if self._is_reporting:
            return None
        if now_s >= self._poll_at_s:
            self._is_busy = False
            self._run_watches(now_s)
            self._poll_at_s = now_s + (BUSY_PAUSE_S if self._is_busy else CHECK_EVERY_S)
        return self._poll_at_s - now_s if self._is_busy else None

    def _run_watches(self, now_s: float) -> None:
        machine, view = self._machine, self._view()
        if view.health != cluster_pb2.NODE_HEALTH_SERVING or machine.applied_term != view.term:
            return
        now_ms = self._clock.wall_ms()
        leads = view.leader_id == view.node_id
        report = ReportAlerts(seen_index=machine.applied_index, seen_term=view.term)
        self._renew_watches(view.term)
        if leads and any(machine.alerts.rule_counts[kind] for kind in alerts.TIMED_KINDS):
            self._is_busy = self._jobs.poll(now_ms, report)
        if now_s >= self._alarms_at_s:
            self._alarms_at_s = now_s + CHECK_EVERY_S
            self._alarms.check(view, report, takes_work=self._refusal() is None, now_ms=now_ms, now_s=now_s)
            if leads:
                self._circuit_log.check(now_s)
                report.resolved.extend(islice(self._summaries.ended(now_ms), _SUMMARIES_PER_REPORT))
        if findings := len(report.raised) + len(report.resolved):
            self._is_reporting = True
            self._submit(command_pb2.Command(report_alerts=report), findings, self._on_result)

    def _renew_watches(self, term: int) -> None:
        machine = self._machine
        if term != self._alarms_term:
            self._alarms_term, self._circuit_log = term, CircuitLog(machine)
            self._alarms = AlarmWatch(machine, self._settings, self._certificates, self._credential_problems)
        basis = (term, machine.alerts, machine.alerts.timed_rules_version, machine.rewind.epoch, machine.rewind.phase)
        if basis != self._jobs_basis:
            self._jobs_basis, self._jobs, self._summaries = basis, JobWatch(machine), SummaryWatch(machine)

    def _on_result(self, _result: Result) -> None:
        """Allows the next report. A failed report needs no retry, because the watches compare with the state again."""
        self._is_reporting = False
