"""A simulated operator who puts and deletes alert rules, and a final check that the leader has missed no alert."""

import random
from collections.abc import Sequence

from google.protobuf.message import Message

from raftsched.internal.v1 import alerting_pb2
from raftsched.model import alerts, dag
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import Machine
from raftsched.state.memory.alerts import Rule
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.v1 import alert_pb2
from tests.sim.world.node import SimNode
from tests.unit.state.support.alerts import put_channel, put_rule
from tests.unit.state.support.machines import wrapped


class AlertRules:
    """Changes alert rules through random nodes. Each rule watches a whole namespace, and no rule name is reused."""

    def __init__(self, nodes: Sequence[SimNode], rng: random.Random) -> None:
        self._nodes = nodes
        self._rng = rng
        self._count = 0

    def change_some(self) -> None:
        node = self._rng.choice(self._nodes)
        if not node.is_responsive:
            return
        rules = [rule.message for rule in node.live.machine.alerts.rules.values()]
        operations: list[Message] = [put_channel()]
        for kind in sorted({*alerts.IMMEDIATE_KINDS, *alerts.TIMED_KINDS} - {rule.kind for rule in rules}):
            self._count += 1
            operations.append(
                put_rule(kind, self._rng.choice((1_000, 4_000)), name=f"r{self._count}", channels=["ops"])
            )
        if rules and self._rng.random() < 0.2:
            operations.append(alerting_pb2.DeleteAlertRule(namespace="default", name=self._rng.choice(rules).name))
        for operation in operations:
            node.live.submit_nowait(wrapped(operation), 1, lambda _result: None)

    def are_met(self, until_ms: int) -> bool:
        """Whether the one-off jobs fired by `until_ms` have exactly the time-based alerts that the rules require."""
        machine = self._nodes[0].live.machine
        rules = [rule for rule in machine.alerts.rules.values() if rule.message.kind in alerts.TIMED_KINDS]
        return all(_is_met(machine, rule, until_ms) for rule in rules)


def _is_met(machine: Machine, rule: Rule, until_ms: int) -> bool:
    view = machine.view()
    for packed_job, job_row in job_table.scan(view):
        has_no_alert = not rule.filled_ms and keys.unpack_id(packed_job) not in rule.open
        watches_runs = rule.message.kind != alert_pb2.ALERT_KIND_RUNS_TOO_LONG
        if has_no_alert and watches_runs and _has_missed_its_run(machine, packed_job, until_ms):
            return False
        if job_row[rows.JOB_STATE] != rows.JOB_FIRED:
            continue
        last = rows.ExecutionRow.unpack(machine._context.executions.get_all([job_row[rows.JOB_LAST_EXECUTION]])[0])
        if last.previous or last.fired_ms > until_ms or machine.profile(last.profile).namespace != "default":
            continue
        is_open = keys.unpack_id(packed_job) in rule.open
        if last.status == ExecutionState.SUCCEEDED and is_open:
            return False
        is_dead = last.status == ExecutionState.DEAD_LETTER and not last.replayed_as
        # A rule that has reached its limit of open alerts may have counted the job in its summary alert instead.
        if is_dead and not rule.filled_ms and is_open != (rule.message.kind == alert_pb2.ALERT_KIND_SILENT):
            return False
    return True


def _has_missed_its_run(machine: Machine, packed_job: bytes, until_ms: int) -> bool:
    """Whether a one-off job never ran because its upstreams failed, all of which were due by `until_ms`."""
    view = machine.view()
    job = rows.JobRow.unpack(job_table.get(view, packed_job) or b"")
    if job.state != rows.JOB_UPSTREAM_FAILED or job.last_execution or job.created_ms > until_ms:
        return False
    wait = Wait.unpack(view.get(view.tables.waits, packed_job) or b"")
    if wait.recurring or wait.rule == dag.Rule.ANY_FAILED or machine.profile(job.profile).namespace != "default":
        return False
    upstreams = job_table.get_many(view, id_columns.split_ids(wait.upstreams))
    return all(
        view.get(view.tables.waits, key) is None and rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) <= until_ms
        for key, job_row in upstreams
    )
