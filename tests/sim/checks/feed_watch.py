"""Reads the change feed after every entry, and checks it against the state and against the promises of alerts."""

from collections import Counter

from raftsched.model import alerts
from raftsched.model.alerts import Subject
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import Machine
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs.step_names import step_name
from raftsched.store.records import alert_rows, feed_rows
from raftsched.v1 import alert_pb2, event_pb2
from tests.sim.checks.repeat_watch import RepeatWatch
from tests.sim.checks.standing_watch import StandingWatch
from tests.sim.checks.warning_watch import WarningWatch
from tests.sim.world.timeline import Violation

_STATES = frozenset(map(int, ExecutionState))


class FeedWatch:
    """Compares each entry's events with its writes, and tracks the open alerts. Raises Violation."""

    def __init__(self) -> None:
        self.raised: Counter[str] = Counter()
        # The state changes of the current entry, as (execution, job, state).
        self._expected: list[tuple[int, int, int]] = []
        self._jobs: int | None = None
        self._open: dict[Subject, int] = {}
        self._breaches: set[tuple[Subject, int, int]] = set()
        self._messages = 0
        self._warnings = WarningWatch()
        self._repeats = RepeatWatch()
        self._standings = StandingWatch()

    def execution_written(self, execution: int, old: bytes | None, new: bytes) -> None:
        if old is None or old[rows.EXECUTION_STATUS] != new[rows.EXECUTION_STATUS]:
            self._expected.append((execution, keys.unpack_id(new[rows.EXECUTION_JOB]), new[rows.EXECUTION_STATUS]))
            self._standings.status_changed(new)

    def entry_applied(self, machine: Machine) -> None:
        view = machine.view()
        reported: list[tuple[int, int, int]] = []
        added = 0
        for section in feed_rows.sections_of(view.get(view.tables.feed, keys.pack_id(machine.applied_index)) or b""):
            if section.type in _STATES:
                for first, jobs in section.pieces():
                    reported += [
                        (number, job, section.type) for number, job in enumerate(id_columns.unpack_ids(jobs), first)
                    ]
            elif section.type == event_pb2.EVENT_TYPE_JOB_CREATED:
                added += len(section.jobs) // keys.ID_BYTES
            elif section.type == event_pb2.EVENT_TYPE_JOB_DELETED:
                added -= len(section.jobs) // keys.ID_BYTES
            elif section.alert:
                self._follow_alert(machine, section.type, alert_pb2.Alert.FromString(section.alert))
        # The sort is stable, so each execution's changes keep their order.
        if sorted(reported, key=lambda one: one[0]) != sorted(self._expected, key=lambda one: one[0]):
            raise Violation(f"the feed reports {reported} for an entry that did {self._expected}")
        self._expected.clear()
        self._warnings.succeeded(machine, [one[:2] for one in reported if one[2] == ExecutionState.SUCCEEDED])
        self._repeats.entry_applied(machine)
        self._standings.entry_applied(machine)
        before, self._jobs = self._jobs, machine.count_jobs()
        if before is not None and before + added != self._jobs:
            raise Violation(f"the feed counts {before + added} jobs, and the state {self._jobs}")
        if len(self._open) != len(machine.alerts.open):
            raise Violation(f"the feed leaves {self._open} open, and the state {list(machine.alerts.open)}")
        if self._messages and alert_rows.next_number(view, alert_rows.deliveries_of("ops")) != self._messages + 1:
            raise Violation("an event of an alert did not become exactly one message")

    def _follow_alert(self, machine: Machine, event_type: int, alert: alert_pb2.Alert) -> None:
        subject = alerts.subject_of(alert)
        self._messages += bool(alert.rule)
        if event_type == event_pb2.EVENT_TYPE_ALERT_RESOLVED:
            if self._open.pop(subject, None) != alert.id:
                raise Violation(f"alert {alert.id} was resolved but not open")
            if alert.kind == alert_pb2.ALERT_KIND_DEAD_LETTER and not alert.end:
                _check_all_clear(machine, alert)
            if machine.alerts.rule_of(alert) is None:
                self._breaches = {breach for breach in self._breaches if breach[0].rule != alert.rule}
            return
        names = step_name(machine.view(), alert.job_id)
        if names and (alert.workflow_id, alert.step_name) != names[::2]:
            raise Violation(f"alert {alert.id} does not name the step {names}")
        is_repeat = self._open.get(subject) == alert.id and alert.handler == SHELL_HANDLER
        self._repeats.sent(machine, alert, is_repeat=is_repeat)
        if is_repeat:
            self.raised["repeats"] += 1
            return
        if subject in self._open:
            raise Violation(f"alert {alert.id} repeats the open alert {self._open[subject]}")
        self._open[subject] = alert.id
        self.raised[alerts.kind_name(alert.kind)] += 1
        # An attempt or a dead letter breaches a rule only once. Other breaches can recur, as when a lease is released.
        if alert.job_id and alert.kind in (alert_pb2.ALERT_KIND_RUNS_TOO_LONG, alert_pb2.ALERT_KIND_DEAD_LETTER):
            breach = (subject, alert.execution_id, alerts.ms_of(alert.since_time))
            if breach in self._breaches and not machine.rewind.epoch:
                raise Violation(f"alert {alert.id} reports a breach again after its end: {breach}")
            self._breaches.add(breach)


def _check_all_clear(machine: Machine, alert: alert_pb2.Alert) -> None:
    """Checks that a dead-letter alert is not resolved while a dead letter from its lifetime remains.

    That is allowed only if a new alert has taken over.
    """
    rule, view = machine.alerts.rule_of(alert), machine.view()
    if rule is None or not alert.job_id or machine.rewind.epoch or rule.open.keys() & {0, alert.job_id}:
        return
    for key in view.cursor(view.tables.dead_letters).iternext(values=False):
        _, dead_ms, execution = keys.unpack_dead_letter(key)
        (execution_row,) = ExecutionReader(view).get_all([keys.pack_id(execution)])
        is_of_job = keys.unpack_id(execution_row[rows.EXECUTION_JOB]) == alert.job_id
        if is_of_job and alerts.ms_of(alert.raise_time) < dead_ms < alerts.ms_of(alert.resolve_time):
            raise Violation(f"alert {alert.id} was resolved while the dead letter {execution} waits")
