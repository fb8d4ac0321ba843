"""Detects cluster alarms: the built-in alerts about nodes, disks, clocks, credentials, hosts and stalled queues.

It compares the current conditions with the open alarms in the replicated state, and reports the differences. Each node
is responsible for the alarms about its own disk and certificates, and the leader for all others.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import islice

from raftsched.dispatch.cluster_view import ClusterView, link_faults
from raftsched.internal.v1.alerting_pb2 import ReportAlerts
from raftsched.model import limits
from raftsched.model.alerts import Subject, ms_of, subject_of
from raftsched.model.disk_capacity import is_too_small
from raftsched.model.durations import format_duration
from raftsched.node.alerts.settings import AlertSettings
from raftsched.node.credentials.expiry import CertificateExpiry
from raftsched.pki.pem import UnusableFile
from raftsched.state.machine import Machine
from raftsched.state.queries.backlogs import queue_figures
from raftsched.state.queries.circuits import tripped_circuits
from raftsched.state.queries.hosts import hosts_in_trouble
from raftsched.v1 import access_pb2, alert_pb2
from raftsched.v1.alert_pb2 import Alert
from raftsched.v1.cluster_pb2 import NODE_HEALTH_DIVERGED

MAX_STALLED_QUEUES = 100
MAX_EXPIRING_GRANTS = 100
_QUEUES_PER_CHECK = 1_000
# These conditions must last this long to raise an alarm, so that a node's restart, a delayed report of its clock, a
# certificate that is copied before its key, or a short import raises none. Other conditions raise theirs at once.
RAISE_AFTER_S: dict[int, float] = {
    alert_pb2.ALERT_KIND_NODE_DOWN: 60.0,
    alert_pb2.ALERT_KIND_CLOCK: 15.0,
    alert_pb2.ALERT_KIND_CREDENTIAL_UNUSABLE: 5.0,
    alert_pb2.ALERT_KIND_DISK_FILLING: 300.0,
    alert_pb2.ALERT_KIND_SIZE_BUDGET: 300.0,
}
# A condition must be gone for this long before its alarm is resolved. A new leader sees some conditions only once the
# other nodes have reported to it, and must not resolve their alarms before that.
RESOLVE_AFTER_S = 3.0
# A new leader needs longer to find these conditions again, since it must first watch the size budget for a while.
_RESOLVE_LATER_S: dict[int, float] = {alert_pb2.ALERT_KIND_DISK_FILLING: 60.0, alert_pb2.ALERT_KIND_SIZE_BUDGET: 60.0}
_UNMET_BUDGET = "The state stays larger than its size budget."
_OWN_KINDS = (
    alert_pb2.ALERT_KIND_DISK_FULL,
    alert_pb2.ALERT_KIND_CERTIFICATE_EXPIRING,
    alert_pb2.ALERT_KIND_CREDENTIAL_UNUSABLE,
)


class AlarmWatch:
    """The pending alarm changes of this node.

    `AlertLoop` creates one per term, and calls `check` about once a second.
    """

    def __init__(
        self,
        machine: Machine,
        settings: AlertSettings,
        certificates: Callable[[], Sequence[CertificateExpiry]],
        credential_problems: Callable[[], Sequence[UnusableFile]] = tuple,
    ) -> None:
        self._machine = machine
        self._settings = settings
        self._certificates = certificates
        self._credential_problems = credential_problems
        # The alarms that should be raised or resolved. The key is (the alarm's kind with its node or queue, whether to
        # raise it), and the value is the monotonic time since which that has been so.
        self._differs_since_s: dict[tuple[Subject, bool], float] = {}
        # The names of the queues that the current round of stall checks has yet to reach.
        self._queues: Iterator[str] = iter(())
        # The monotonic time since which each host has been unable to run its jobs.
        self._in_trouble_since_s: dict[str, float] = {}

    def check(self, view: ClusterView, report: ReportAlerts, *, takes_work: bool, now_ms: int, now_s: float) -> None:
        """Adds the alarms to raise and to resolve to `report`.

        `takes_work` is false while full disks block new work.
        """
        found = list(self._node_alarms(view, now_ms))
        if view.leader_id == view.node_id:
            found += [*self._cluster_alarms(view, takes_work=takes_work), *self._stalled_queues(now_ms)]
            # A host's alarm has the subject of its stalled queue, and takes the place of that one.
            found += self._hosts_in_trouble(now_s)
            found += self._storage_alarms(view)
            found += self._open_breakers()
            found += islice(self._expiring_grants(now_ms), MAX_EXPIRING_GRANTS)
        present, alarms = {subject_of(alarm): alarm for alarm in found}, self._machine.alerts.alarms
        differences = [(subject, True) for subject in present if subject not in alarms]
        differences += [
            (subject, False) for subject in alarms if subject not in present and _is_responsible_for(view, subject)
        ]
        self._differs_since_s = {one: self._differs_since_s.get(one, now_s) for one in differences}
        # A corrupt node does not return by itself, so its alarm need not wait.
        corrupt = {peer.node_id for peer in view.peers if peer.health == NODE_HEALTH_DIVERGED}
        for (subject, is_present), since_s in self._differs_since_s.items():
            if is_present and (subject.node in corrupt or now_s - since_s >= _raise_after_s(present[subject])):
                report.raised.append(present[subject])
            elif not is_present and now_s - since_s >= _RESOLVE_LATER_S.get(subject.kind, RESOLVE_AFTER_S):
                report.resolved.append(alarms[subject].id)
        # Eviction waits for an alarm with its warning, so one with another text makes way.
        for subject, alarm in present.items():
            if alarm.message == view.budget.warning != alarms.get(subject, alarm).message:
                report.resolved.append(alarms[subject].id)

    def _node_alarms(self, view: ClusterView, now_ms: int) -> Iterator[Alert]:
        node = view.node_id
        if disk := view.full_disk:
            message = (
                f"The disk of node {node} has room for {disk.available_bytes >> 20:,} MiB; new work is refused when"
                f" most nodes have less than {disk.reserve_bytes >> 20:,} MiB."
            )
            yield Alert(kind=alert_pb2.ALERT_KIND_DISK_FULL, node=node, message=message)
        first = min(self._certificates(), key=lambda one: one.expires_ms, default=None)
        if first is not None and first.expires_ms - now_ms < self._settings.certificate_notice_ms:
            expiry = datetime.fromtimestamp(first.expires_ms // 1000, UTC)
            message = f"The {first.use} certificate of node {node} expires on {expiry:%Y-%m-%d at %H:%M} UTC."
            yield Alert(kind=alert_pb2.ALERT_KIND_CERTIFICATE_EXPIRING, node=node, message=message)
        if problems := self._credential_problems():
            message = f"Node {node} cannot use its credentials: {'. '.join(map(str, problems))}."
            yield Alert(kind=alert_pb2.ALERT_KIND_CREDENTIAL_UNUSABLE, node=node, message=message)

    def _cluster_alarms(self, view: ClusterView, *, takes_work: bool) -> Iterator[Alert]:
        if not takes_work:
            message = "The nodes' disks are nearly full, so new work is refused. Registered jobs may have to wait."
            yield Alert(kind=alert_pb2.ALERT_KIND_NO_NEW_WORK, message=message)
        if 0 < view.dead_letter_quota < self._machine.counters.dead_letters:
            message = f"There are more than {view.dead_letter_quota:,} dead letters."
            yield Alert(kind=alert_pb2.ALERT_KIND_TOO_MANY_DEAD_LETTERS, message=message)
        for peer in view.peers:
            if peer.health == NODE_HEALTH_DIVERGED:
                message = f"Node {peer.node_id} at {peer.address} has corrupt data. Rebuild it with `raftsched repair`."
                yield Alert(kind=alert_pb2.ALERT_KIND_NODE_DOWN, node=peer.node_id, message=message)
            elif peer.is_down:
                message = f"Node {peer.node_id} at {peer.address} does not respond."
                yield Alert(kind=alert_pb2.ALERT_KIND_NODE_DOWN, node=peer.node_id, message=message)
        for node, message in link_faults(view.peers):
            yield Alert(kind=alert_pb2.ALERT_KIND_NODE_DOWN, node=node, message=message)
        for kind, texts in (
            (alert_pb2.ALERT_KIND_NODE_BEHIND, view.level.alarms),
            (alert_pb2.ALERT_KIND_CLOCK, view.clock.alarms),
        ):
            if texts:
                yield Alert(kind=kind, message=" ".join(f"{text[0].upper()}{text[1:]}." for text in texts))

    def _storage_alarms(self, view: ClusterView) -> Iterator[Alert]:
        if any(peer.disk and peer.disk.is_urgent and not peer.is_silent for peer in view.peers):
            yield Alert(kind=alert_pb2.ALERT_KIND_DISK_FILLING, message="The state's growth will soon fill a disk.")
        if view.budget.warning or view.budget.is_unmet:
            yield Alert(kind=alert_pb2.ALERT_KIND_SIZE_BUDGET, message=view.budget.warning or _UNMET_BUDGET)
        for peer in view.peers:
            if peer.disk and is_too_small(peer.disk.disk_bytes, view.budget.budget_bytes):
                message = f"The disk of node {peer.node_id} is too small for the size budget."
                yield Alert(kind=alert_pb2.ALERT_KIND_SIZE_BUDGET, node=peer.node_id, message=message)

    def _open_breakers(self) -> Iterator[Alert]:
        for scope, name, _ in tripped_circuits(self._machine.view(), self._machine.queues.limits, is_open=True):
            message = f"The circuit breaker of the {scope} {name} is open: its attempts keep failing, so jobs wait."
            yield Alert(kind=alert_pb2.ALERT_KIND_CIRCUIT_OPEN, circuit=f"{scope} {name}", message=message)

    def _expiring_grants(self, now_ms: int) -> Iterator[Alert]:
        """Yields an alarm for each grant that expires within its notice period, or expired less than a day ago.

        The period is a third of the grant's life, so that the rotation of a short-lived token resolves the alarm. It is
        at least an hour, and at most the notice period of certificates.

        The caller keeps only the first MAX_EXPIRING_GRANTS alarms. So valid grants come before expired ones, and within
        both groups the longest-lived come first. Otherwise many short-lived tokens could hide the expiry of a token
        that somebody has to rotate by hand.
        """
        longest_ms = self._settings.certificate_notice_ms
        due: list[tuple[tuple[bool, int], access_pb2.Grant]] = []
        for grant in self._machine.access.expiring:
            end_ms = ms_of(grant.expire_time)
            if end_ms - now_ms >= longest_ms:
                break
            life_ms = end_ms - ms_of(grant.create_time)
            if -limits.DAY_MS < end_ms - now_ms < max(limits.HOUR_MS, life_ms // 3):
                due.append(((end_ms <= now_ms, -life_ms), grant))
        for _, grant in sorted(due, key=lambda one: one[0]):
            what = "token" if grant.kind == access_pb2.GRANT_KIND_TOKEN else "role of"
            expiry = datetime.fromtimestamp(ms_of(grant.expire_time) // 1000, UTC)
            message = f"The {what} {grant.name} expires on {expiry:%Y-%m-%d at %H:%M} UTC."
            alarm = Alert(
                kind=alert_pb2.ALERT_KIND_GRANT_EXPIRING, namespace=grant.namespace, grant=grant.name, message=message
            )
            # An open alarm about an earlier grant of this name shows the wrong date. Yielding nothing resolves that
            # alarm, and a later check raises the new one.
            if self._machine.alerts.alarms.get(subject_of(alarm), alarm).message == message:
                yield alarm

    def _hosts_in_trouble(self, now_s: float) -> Iterator[Alert]:
        """Yields an alarm for each host that has been unable to run its jobs for as long as a queue may stall."""
        limit_s = self._settings.queue_stalled_after_ms / 1000
        if not limit_s:
            return
        hosts = {host.name: host for host in hosts_in_trouble(self._machine.view(), self._machine)}
        self._in_trouble_since_s = {name: self._in_trouble_since_s.get(name, now_s) for name in hosts}
        for name, since_s in self._in_trouble_since_s.items():
            alarm = Alert(kind=alert_pb2.ALERT_KIND_QUEUE_STALLED, queue=name, message=hosts[name].problem)
            # A new leader must keep the alarms that it finds.
            if now_s - since_s >= limit_s or subject_of(alarm) in self._machine.alerts.alarms:
                yield alarm

    def _stalled_queues(self, now_ms: int) -> Iterator[Alert]:
        """Yields an alarm for each stalled queue, up to MAX_STALLED_QUEUES.

        A queue is stalled if it is not paused, and a ready execution has waited in it for more than
        `queue_stalled_after_ms`. Checks all queues that have an alarm, and the next _QUEUES_PER_CHECK of the others.
        """
        limit_ms = self._settings.queue_stalled_after_ms
        if not limit_ms:
            return
        figures = queue_figures(self._machine.view(), self._machine.queues, now_ms, behind_ms=limit_ms // 2)
        alarmed = {subject.queue: None for subject in self._machine.alerts.alarms if subject.queue}
        others = list(islice(self._queues, _QUEUES_PER_CHECK))
        if not others:
            self._queues = iter(figures.live.ready_since_ms | dict.fromkeys(figures.backlogs, 0))
            others = list(islice(self._queues, _QUEUES_PER_CHECK))
        alarms_left = MAX_STALLED_QUEUES - len(alarmed)
        for name in alarmed | dict.fromkeys(others):
            stats = figures.stats(name)
            # An alarm is resolved only at half the limit, so a queue that hovers around the limit does not flap.
            if stats.pause or stats.oldest_ready_age_ms <= (limit_ms // 2 if name in alarmed else limit_ms):
                continue
            alarms_left -= name not in alarmed
            if alarms_left < 0:
                return
            message = (
                f"The queue {name} is stalled: an execution has waited for more than {format_duration(limit_ms)}"
                f" (ready: {stats.ready:,}, workers: {stats.workers:,})."
            )
            yield Alert(kind=alert_pb2.ALERT_KIND_QUEUE_STALLED, queue=name, message=message)


def _raise_after_s(alarm: Alert) -> float:
    is_warning = alarm.kind == alert_pb2.ALERT_KIND_SIZE_BUDGET and alarm.message != _UNMET_BUDGET
    return 0.0 if is_warning else RAISE_AFTER_S.get(alarm.kind, 0.0)


def _is_responsible_for(view: ClusterView, subject: Subject) -> bool:
    """Whether this node may resolve the alarm. The leader takes over the alarms of a node that was removed."""
    if subject.kind in _OWN_KINDS and any(peer.node_id == subject.node for peer in view.peers):
        return subject.node == view.node_id
    return view.leader_id == view.node_id
