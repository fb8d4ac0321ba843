"""The values that describe registered workflows and their runs. The API calls a workflow's steps *nodes*."""

from collections.abc import Mapping
from datetime import datetime, timedelta

from raftsched.client.enums.workflow_values import RunState as RunState
from raftsched.client.enums.workflow_values import WorkflowState as WorkflowState
from raftsched.client.messages.convert import execution_value
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import duration_value, enum_value
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.policies import DependencyRule
from raftsched.client.types.values import Execution, SkipReason
from raftsched.v1 import workflow_pb2


@frozen(kw_only=True)
class NodeRun:
    """The state of one step in one workflow run."""

    name: str
    job_id: int
    handler: str
    depends_on: tuple[str, ...]
    rule: DependencyRule
    state: RunState
    execution: Execution | None
    skip_reason: SkipReason | None


@frozen(kw_only=True)
class WorkflowRun:
    """One run of a workflow: all its steps for one scheduled time."""

    scheduled_for: datetime
    state: RunState
    # The number of steps in each state. States without steps are omitted.
    counts: Mapping[RunState, int]
    # The names of the first 10 FAILED steps.
    failed_nodes: tuple[str, ...]
    start_time: datetime | None
    end_time: datetime | None
    # The steps. Only `Client.workflow_run` sets them.
    nodes: tuple[NodeRun, ...] = ()


@frozen(kw_only=True)
class WorkflowInfo:
    """A summary of a registered workflow. `name` is empty if `Client.create_workflow` registered it."""

    id: int
    namespace: str
    name: str
    application: str
    state: WorkflowState
    node_count: int
    # The name of the first step, which helps to identify a workflow without a name.
    first_node: str
    cron: str | None
    time_zone: str
    every: timedelta | None
    create_time: datetime
    next_run_time: datetime | None
    last_run: WorkflowRun | None
    pause_note: str


def workflow_value(workflow: workflow_pb2.Workflow) -> WorkflowInfo:
    return from_message(
        WorkflowInfo,
        workflow,
        cron=workflow.cron.expression or None,
        time_zone=workflow.cron.time_zone,
        every=duration_value(workflow.interval.every) or None,
        last_run=run_value(workflow.last_run) if workflow.HasField("last_run") else None,
    )


def run_value(run: workflow_pb2.WorkflowRun, nodes: tuple[NodeRun, ...] = ()) -> WorkflowRun:
    return from_message(WorkflowRun, run, counts={_state(one.state): one.count for one in run.counts}, nodes=nodes)


def node_run_value(node: workflow_pb2.NodeRun) -> NodeRun:
    return from_message(
        NodeRun, node, execution=execution_value(node.execution) if node.HasField("execution") else None
    )


def _state(number: int) -> RunState:
    return enum_value(RunState, workflow_pb2.RunState.Name, number, "RUN_STATE_")
