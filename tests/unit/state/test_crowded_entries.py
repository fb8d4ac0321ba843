"""Mixes applies, bulk actions, alerts, retention, sweeps and clock rewinds, with many commands in each entry.

All commands of an entry are planned from the state before it, so they conflict with each other. A second replica
restarts occasionally, and must keep the same digest.
"""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.apply.plans import PlanContext
from raftsched.api.apply.resources import plan_all
from raftsched.api.workflows.reads import list_workflows
from raftsched.dispatch.worker_messages import fail_commands
from raftsched.internal.v1 import alerting_pb2
from raftsched.internal.v1 import command_pb2 as commands
from raftsched.model import alerts
from raftsched.node.alerts.job_watch import JobWatch
from raftsched.state.queries import bulk_search
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store import id_columns, keys, rows
from raftsched.store.records.stored_count_rows import WATCH_LABEL, WATCH_VALUE
from raftsched.v1 import apply_pb2, bulk_pb2, job_pb2, worker_pb2, workflow_pb2
from tests.soak import seeds
from tests.unit.state.support.alerts import alert_events, put_channel, put_rule
from tests.unit.state.support.applications import drawn_application
from tests.unit.state.support.machines import ALL_SHARDS, QUEUE, Node, ack_command, create_command, wrapped


def application(chance: random.Random) -> apply_pb2.ApplyRequest:
    request = drawn_application(chance)
    for job in (*request.jobs, *(node.job for workflow in request.workflows for node in workflow.nodes)):
        if chance.random() < 0.3:
            job.labels[WATCH_LABEL] = WATCH_VALUE
        if job.HasField("cron") or job.HasField("interval"):
            job.overlap = chance.choice(job_pb2.OverlapPolicy.values())
            job.pause_after_failures = chance.randint(0, 2)
    return request


def by_people(node: Node, chance: random.Random) -> Iterator[Any]:
    view, key = node.machine.view(), str(node.next_request)
    if chance.random() < 0.15:
        request = application(chance)
        yield from (
            plan.command for _, plan in plan_all(request, PlanContext.of(request, view, node.now_ms)) if plan.writes
        )
    job = chance.choice([keys.unpack_id(packed_job) for packed_job, _ in node.table("jobs")] or [1])
    workflows = list_workflows(view, workflow_pb2.ListWorkflowsRequest()).workflows
    workflow = commands.WorkflowKey(id=chance.choice([one.id for one in workflows] or [1]))
    action = bulk_pb2.BulkAction(kind=chance.choice(bulk_pb2.BulkKind.values()[1:]), all=True)
    choices = [
        *(kind(job=job) for kind in (commands.PauseJob, commands.ResumeJob, commands.CancelJob, commands.DeleteJob)),
        commands.TriggerJob(job=job),
        commands.ChangeWorkflow(workflow=workflow, action=chance.choice(commands.WorkflowAction.values())),
        commands.TriggerWorkflow(workflow=workflow, key=key, ignore_overlap=chance.random() < 0.5),
        commands.CreateBulkAction(action=action.SerializeToString(), key=key, fingerprint=bytes(16)),
        chance.choice((commands.PauseQueue, *[commands.ResumeQueue] * 4))(queue=QUEUE),
        put_rule(chance.choice(alerts.IMMEDIATE_KINDS + alerts.TIMED_KINDS), 1_000, name=key[-1], channels=["ops"]),
        create_command(chance.choice((1, 12)), due_ms=node.now_ms, tenant=key),
    ]
    for command in map(wrapped, chance.sample(choices, 2)):
        command.audit.action = "any"
        yield command


def by_workers(node: Node, chance: random.Random) -> Iterator[Any]:
    if not node.machine.sessions:
        yield commands.OpenSession(worker="w", queues=[QUEUE], ttl_ms=60_000)
    for session in node.machine.sessions:
        yield commands.Lease(session=session, queues=[QUEUE], limit=chance.randint(1, 30))
        if chance.random() < 0.2:
            yield commands.CloseSession(session=session, all_reported=session % 2 == 0)
    for key, value in node.table("leases"):
        (_, token), leased = keys.unpack_pair(key), id_columns.unpack_ids(rows.LeaseRow.unpack(value).executions)
        report, permanent = worker_pb2.Fail(), chance.random() < 0.5
        for execution in leased:
            report.failures.add(token=token, execution_id=execution, error="no", permanent=permanent)
        yield from (command for command, _ in fail_commands(report))
        yield ack_command(token, leased)


def by_nodes(node: Node, chance: random.Random) -> Iterator[Any]:
    view = node.machine.view()
    yield commands.Fire(shards=ALL_SHARDS, limit=100)
    yield commands.Tick(limit=chance.choice((3, 1_000)))
    yield commands.Sweep(limit=chance.choice((10, 5_000)))
    yield commands.Reclaim(limit=100, age_ms=chance.choice((1, 20_000, 20_000)), audit_records=20)
    report = alerting_pb2.ReportAlerts(seen_index=node.machine.applied_index, seen_term=1)
    JobWatch(node.machine).poll(node.now_ms, report)
    yield report
    for number in bulk_actions.running(view):
        stored = bulk_actions.get_action(view, number)
        items, passed = bulk_search.find_items(
            view, bulk_actions.with_progress(stored), stored.passed, limit=9, max_cost=4_000
        )
        yield commands.BulkSlice(action=number, passed_before=stored.passed, passed_after=passed, items=[*items])


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(2, 30))
def test_replicas_agree_and_keep_their_invariants(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance, other = random.Random(seed), Node(tmp_path / "other", node_id=9)
    monkeypatch.setattr(work_queue, "MAX_UNITS", (1_000, 30, 10)[seed % 3])
    node.do(put_channel())
    for _ in range(120):
        node.advance(chance.choice((1, 700, 3_000)))
        if chance.random() < 0.01:
            node.rewind(40_000)
        planned = [*by_people(node, chance), *by_workers(node, chance), *by_nodes(node, chance)]
        node.batch(*chance.sample(planned, len(planned) * 2 // 3))
        for entry in node.entries[len(other.entries) :]:
            other.apply(entry)
        assert other.machine.digest == node.machine.digest
        if chance.random() < 0.15:
            node.check()
            other.drop_memory()
    with closing(other.machine):
        assert other.dump() == node.dump()
    assert sum(1 if event.startswith("+") else -1 for event in alert_events(node)) == len(node.machine.alerts.open)
