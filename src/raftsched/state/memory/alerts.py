"""An in-memory index of the alert rules, channels and open alerts.

The rules are indexed by what they match, so a change to a job finds the rules that watch it without scanning them all.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field

from raftsched.model import alerts
from raftsched.model.alerts import Subject
from raftsched.store import keys, rows
from raftsched.store.records import alert_rows
from raftsched.store.records.feed_rows import Source
from raftsched.store.writer import Writer
from raftsched.v1.alert_pb2 import ALERT_KIND_STANDARD_ERROR, Alert, AlertChannel, AlertRule


@dataclass(slots=True, eq=False)
class Rule:
    """An alert rule with its open alerts, by job id. `key` is the rule's key in the table `alerts`.

    A rule that has reached a bound on its alerts (see `AlertIndex.is_full`) raises one *summary alert* for all further
    jobs, which is kept under job id 0.
    """

    key: bytes
    message: AlertRule
    open: dict[int, Alert] = field(default_factory=dict)
    # The rule's rate limit: the start of the current window, the alerts raised in it, and the last time that a window
    # reached its maximum. They are stored as alert_rows.WINDOW.
    window_ms: int = 0
    raised: int = 0
    filled_ms: int = 0

    @property
    def threshold_ms(self) -> int:
        return alerts.ms_of(self.message.threshold)

    @property
    def anchor(self) -> Hashable:
        """The value under which the rule is indexed: the job id, else the job name, else one label of its filter.

        Every job that the rule watches has this value. It is None if the rule filters by none of these.
        """
        message = self.message
        return message.job_id or message.job_name or min(message.labels.items(), default=None)


class RuleGroup:
    """The rules with the same kind, namespace, queue and handler, indexed by their `anchor`.

    Only `AlertIndex` changes it. Invariant: no list in `by_anchor` is empty.
    """

    def __init__(self) -> None:
        self.by_anchor: dict[Hashable, list[Rule]] = {}
        # Caches `least_threshold_ms`. Each change of the group clears it.
        self._least_threshold_ms: int | None = None

    def __iter__(self) -> Iterator[Rule]:
        return (rule for rules in self.by_anchor.values() for rule in rules)

    @property
    def least_threshold_ms(self) -> int:
        if self._least_threshold_ms is None:
            self._least_threshold_ms = min(rule.threshold_ms for rule in self)
        return self._least_threshold_ms

    def add(self, rule: Rule) -> None:
        self.by_anchor.setdefault(rule.anchor, []).append(rule)
        self._least_threshold_ms = None

    def remove(self, rule: Rule) -> None:
        self.by_anchor[rule.anchor].remove(rule)
        if not self.by_anchor[rule.anchor]:
            del self.by_anchor[rule.anchor]
        self._least_threshold_ms = None


def rules_of_job(groups: Iterable[RuleGroup], job: int, job_row: bytes) -> list[Rule]:
    """Returns the groups' rules that watch a job.

    They are sorted by key, so that all nodes raise their alerts in the same order.
    """
    anchors: tuple[Hashable, ...] = (None, job)
    labels: dict[str, str] = {}
    if len(job_row) > rows.JOB.size:
        decoded = rows.JobRow.unpack(job_row)
        labels = decoded.labels
        anchors += (decoded.name, *labels.items())
    found = [
        rule
        for group in groups
        for anchor in anchors
        for rule in group.by_anchor.get(anchor, ())
        if all(labels.get(key) == value for key, value in rule.message.labels.items())
    ]
    return sorted(found, key=lambda rule: rule.key) if found else found


class AlertIndex:
    """Mirrors the rules, channels and open alerts of the table `alerts`.

    state/commands/alerts.py and state/rules/alerts/ write the table, and update this index with it, on the core thread.

    Invariant: each alert in `open` is also in `alarms`, in `warnings`, or in both its rule's `open` and `by_job`.
    """

    def __init__(self, writer: Writer) -> None:
        # By the rule's key in the table.
        self.rules: dict[bytes, Rule] = {}
        # The number of rules of each kind, so that kinds without rules cost nothing.
        self.rule_counts: Counter[int] = Counter()
        # By (kind, namespace, queue, handler); an empty queue or handler matches any. No group is empty.
        self._groups: dict[tuple[int, str, str, str], RuleGroup] = {}
        self.channels = {
            (channel := AlertChannel.FromString(value)).name: channel
            for _, value in alert_rows.scan(writer, alert_rows.CHANNELS)
        }
        # All open alerts, by id.
        self.open: dict[int, Alert] = {}
        # The open cluster alarms, which belong to no rule, by their subject.
        self.alarms: dict[Subject, Alert] = {}
        # The open alerts STANDARD_ERROR, which belong to no rule either, by packed job id.
        self.warnings: dict[bytes, Alert] = {}
        # The open alerts of rules, by packed job id and alert id. Summary alerts are under NO_JOB.
        self.by_job: dict[bytes, dict[int, Alert]] = {}
        # These count the changes, since the state was loaded, to the rules that time alone can trigger, and to the
        # queue of undelivered alerts. They are not replicated; the node compares them with earlier values to notice
        # changes.
        self.timed_rules_version = self.delivery_queue_version = 0
        for key, value in alert_rows.scan(writer, alert_rows.RULES):
            rule = self.add_rule(AlertRule.FromString(value))
            if window := writer.get(writer.tables.alerts, alert_rows.WINDOWS + key):
                rule.window_ms, rule.raised, rule.filled_ms = alert_rows.WINDOW.unpack(window)
        for _, value in alert_rows.scan(writer, alert_rows.OPEN):
            self.add(Alert.FromString(value))

    def groups(self, kinds: Iterable[int], source: Source) -> list[RuleGroup]:
        """Returns the groups of these kinds whose rules may watch jobs of this namespace, queue and handler."""
        return [
            group
            for kind in kinds
            if self.rule_counts.get(kind)
            for queue in ("", source.queue)
            for handler in ("", source.handler)
            if (group := self._groups.get((kind, source.namespace, queue, handler)))
        ]

    def rule_of(self, alert: Alert) -> Rule | None:
        return self.rules.get(alert_rows.rule(alert.namespace, alert.rule))

    def is_full(self, rule: Rule, now_ms: int) -> bool:
        """Whether the rule has reached a bound on open or recently raised alerts, and may raise only its
        summary alert.
        """
        if len(rule.open) >= alerts.OPEN_PER_RULE or len(self.open) >= alerts.OPEN_IN_ALL:
            return True
        return rule.raised >= alerts.RAISED_PER_WINDOW and 0 <= now_ms - rule.window_ms < alerts.WINDOW_MS

    def is_muted(self, rule: Rule, now_ms: int) -> bool:
        """Whether the rule `is_full` and its summary alert is open, so that no further job could raise an alert."""
        return 0 in rule.open and self.is_full(rule, now_ms)

    def add_rule(self, message: AlertRule) -> Rule:
        rule = Rule(alert_rows.rule(message.namespace, message.name), message)
        self.rules[rule.key] = rule
        self._groups.setdefault(_group_key(message), RuleGroup()).add(rule)
        self._count(message.kind, 1)
        return rule

    def remove_rule(self, rule: Rule) -> None:
        del self.rules[rule.key]
        key = _group_key(rule.message)
        self._groups[key].remove(rule)
        if not self._groups[key].by_anchor:
            del self._groups[key]
        self._count(rule.message.kind, -1)

    def _count(self, kind: int, change: int) -> None:
        self.rule_counts[kind] += change
        self.timed_rules_version += kind in alerts.TIMED_KINDS

    def add(self, alert: Alert) -> None:
        self.open[alert.id] = alert
        if rule := self.rule_of(alert):
            rule.open[alert.job_id] = alert
            self.by_job.setdefault(keys.pack_id(alert.job_id), {})[alert.id] = alert
        elif alert.kind == ALERT_KIND_STANDARD_ERROR:
            self.warnings[keys.pack_id(alert.job_id)] = alert
        else:
            self.alarms[alerts.subject_of(alert)] = alert

    def remove(self, alert: Alert) -> None:
        del self.open[alert.id]
        if rule := self.rule_of(alert):
            packed_job = keys.pack_id(alert.job_id)
            del rule.open[alert.job_id], self.by_job[packed_job][alert.id]
            if not self.by_job[packed_job]:
                del self.by_job[packed_job]
        elif alert.kind == ALERT_KIND_STANDARD_ERROR:
            del self.warnings[keys.pack_id(alert.job_id)]
        else:
            del self.alarms[alerts.subject_of(alert)]


def _group_key(message: AlertRule) -> tuple[int, str, str, str]:
    return message.kind, message.namespace, message.queue, message.handler
