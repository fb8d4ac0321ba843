"""Builds the responses that describe workflows and their runs.

A *run* is one pass through all steps for one scheduled time, and a *cell* is the state of one step in one run. These
functions read whole workflow graphs, which can be slow, so call them on a thread.
"""

from collections import Counter
from itertools import islice
from typing import cast

from raftsched.api.jobs.messages import execution_message, job_without_payload, optional_timestamp, timestamp
from raftsched.api.search.name_history import page_across
from raftsched.api.search.paging import Listing, Paging
from raftsched.inputs import validate
from raftsched.model import limits
from raftsched.model.errors import InvalidField, WorkflowNotFound
from raftsched.state.queries.jobs import get_job, get_profile
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.state.queries.workflow_runs import UNFINISHED, Cell, Graph, GraphNode, Run
from raftsched.state.queries.workflows import newest_workflows, node_name
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import get_declaration
from raftsched.store.jobs.predecessors import kept_workflows
from raftsched.v1 import execution_pb2, job_pb2, workflow_pb2

# A page of workflows ends once the states of this many steps have been read.
PAGE_MAX_CELLS = 1_000
# A page of runs may have more cells, because it reads the graph only once, and reads each step's runs together.
_RUN_PAGE_MAX_CELLS = 2_500
_FAILED_NAMED = 10


def list_workflows(view: View, request: workflow_pb2.ListWorkflowsRequest) -> workflow_pb2.ListWorkflowsResponse:
    """Returns one page of the matching workflows, newest first. Raises InvalidField."""
    if request.namespace:
        validate.check_namespace(request.namespace)
    validate.check_text(request.search, limits.NAME_MAX_LENGTH, "search")
    if request.state not in workflow_pb2.WorkflowState.values():
        raise InvalidField(f"{request.state} is not a state of a workflow", field="state")
    paging = Paging(request, Listing.WORKFLOWS, f"{request.namespace}/{request.state}/{request.search}".encode())
    page, cells = workflow_pb2.ListWorkflowsResponse(index=view.state().applied_index), 0
    for workflow, job_row in newest_workflows(view, paging.position or keys.MAX_ID):
        if len(page.workflows) == paging.limit or cells >= PAGE_MAX_CELLS:
            page.next_page_token = paging.token(workflow + 1)
            break
        cells += 1
        if job_row is None or request.namespace not in ("", get_profile(view, job_row[rows.JOB_PROFILE]).namespace):
            continue
        named = get_declaration(view, declared_keys.workflow_name(workflow))
        if request.search.casefold() in (named.name if named else node_name(view, workflow, 0)).casefold():
            found = workflow_message(Graph(view, workflow))
            cells += found.node_count
            if not request.state or found.state == request.state:
                page.workflows.append(found)
    return page


def list_runs(graph: Graph, request: workflow_pb2.ListWorkflowRunsRequest) -> workflow_pb2.ListWorkflowRunsResponse:
    """Returns one page of a workflow's runs, newest first. Raises InvalidField.

    A request by name also returns the runs of the workflow's predecessors: the workflows that it replaced under that
    name.
    """

    def read(workflow: int) -> tuple[list[workflow_pb2.WorkflowRun], str]:
        current = graph if workflow == graph.id else Graph(graph.view, workflow)
        paging = Paging(request, Listing.WORKFLOW_RUNS, keys.pack_id(workflow))
        limit = min(paging.limit, max(1, _RUN_PAGE_MAX_CELLS // len(current.nodes)))
        runs = current.runs(paging.position or keys.MAX_MS, limit)
        token = paging.token(runs[-1].scheduled_for_ms if len(runs) == limit else None)
        return [_run_message(current, run) for run in runs], token

    ids = [graph.id, *kept_workflows(graph.view, graph.id)] if request.HasField("name") else []
    runs, token = page_across(request, graph.id, ids, read)
    return workflow_pb2.ListWorkflowRunsResponse(
        runs=runs, next_page_token=token, index=graph.view.state().applied_index
    )


def _workflow_at(graph: Graph, until_ms: int) -> Graph:
    """Returns the workflow that was current at `until_ms`: `graph`, or the newest predecessor with a run up to then."""
    if graph.runs(until_ms + 1, 1) or until_ms >= graph.coming_run().scheduled_for_ms:
        return graph
    earlier = (Graph(graph.view, workflow) for workflow in kept_workflows(graph.view, graph.id))
    return next((one for one in earlier if one.runs(until_ms + 1, 1)), graph)


def get_run(graph: Graph, request: workflow_pb2.GetWorkflowRunRequest) -> workflow_pb2.GetWorkflowRunResponse:
    """Returns one page of the steps of a run: the newest run, or the newest at or before `scheduled_for`.

    If the workflow has not run yet, returns its coming run. Raises InvalidField, and WorkflowNotFound if no run is as
    old as the requested time.
    """
    if request.HasField("name") and request.HasField("scheduled_for"):
        graph = _workflow_at(graph, max(0, validate.timestamp_ms(request.scheduled_for, "scheduled_for")))
    paging = Paging(request, Listing.WORKFLOW_RUN, keys.pack_id(graph.id))
    newest = runs = graph.runs(keys.MAX_MS, 1)
    position = 0
    if paging.pair:
        # Later pages show the same run as the first page, even if a newer run has started.
        position, before_ms = paging.pair
        runs = graph.runs(before_ms, 1)
    elif request.HasField("scheduled_for"):
        until_ms = validate.timestamp_ms(request.scheduled_for, "scheduled_for")
        runs = graph.runs(max(0, until_ms) + 1, 1)
        if not runs and until_ms < graph.coming_run().scheduled_for_ms:
            raise WorkflowNotFound("The workflow has no run at or before that time.", field="scheduled_for")
    run = runs[0] if runs else graph.coming_run()
    page = workflow_pb2.GetWorkflowRunResponse(
        workflow=workflow_message(graph, newest), run=_run_message(graph, run), index=graph.view.state().applied_index
    )
    size_bytes = 0
    for at in range(position, len(graph.nodes)):
        if len(page.nodes) == (request.page_size or limits.PAGE_SIZE_MAX) or size_bytes > PAGE_MAX_BYTES:
            page.next_page_token = paging.token((at, run.scheduled_for_ms + 1))
            break
        page.nodes.append(_node_message(graph, graph.nodes[at], run.cells[at]))
        size_bytes += page.nodes[-1].ByteSize()
    return page


def workflow_message(graph: Graph, newest: list[Run] | None = None) -> workflow_pb2.Workflow:
    """Returns the summary of a workflow.

    `newest` has the workflow's newest run, or is empty if there is none. If it is None, that run is read here.
    """
    view = graph.view
    last = next(iter(graph.runs(keys.MAX_MS, 1) if newest is None else newest), None)
    root = _job(view, min(graph.roots or graph.jobs))
    coming_ms = [row.scheduled_for_ms for row in graph.roots.values() if row.state == rows.JOB_WAITING]
    paused = next((job for job, row in graph.jobs.items() if row.state in rows.PAUSED_STATES), None)
    message = workflow_pb2.Workflow(
        id=graph.id,
        namespace=root.namespace,
        state=_state(graph, last),
        node_count=len(graph.nodes),
        first_node=graph.nodes[0].name,
        cron=root.cron if root.HasField("cron") else None,
        cron_words=root.cron_words,
        interval=root.interval if root.HasField("interval") else None,
        create_time=root.create_time,
        next_run_time=optional_timestamp(min(coming_ms, default=0)),
        last_run=_run_message(graph, last) if last else None,
        pause_note=_job(view, paused).pause_note if paused else "",
    )
    if named := get_declaration(view, declared_keys.workflow_name(graph.id)):
        message.name = named.name
        declared = get_declaration(view, declared_keys.key_of(named))
        if declared and declared.id == graph.id:
            message.application = declared.owner.partition("/")[2]
    return message


def _job(view: View, job: int) -> job_pb2.Job:
    record = get_job(view, job)
    assert record is not None
    return job_without_payload(record)


def _state(graph: Graph, last: Run | None) -> workflow_pb2.WorkflowState:
    if graph.is_paused:
        return workflow_pb2.WORKFLOW_STATE_PAUSED
    roots = {row.state for row in graph.roots.values()}
    if roots & {rows.JOB_WAITING, rows.JOB_AWAITING_TICKS}:
        return workflow_pb2.WORKFLOW_STATE_SCHEDULED
    if last and last.state in UNFINISHED:
        return workflow_pb2.WORKFLOW_STATE_ACTIVE
    if graph.recurs:
        is_cancelled = rows.JOB_COMPLETED not in roots
    else:
        cells = (last or graph.coming_run()).cells
        is_cancelled = any(cell.state == workflow_pb2.RUN_STATE_CANCELLED for cell in cells)
    return workflow_pb2.WORKFLOW_STATE_CANCELLED if is_cancelled else workflow_pb2.WORKFLOW_STATE_COMPLETED


def _run_message(graph: Graph, run: Run) -> workflow_pb2.WorkflowRun:
    executions = [cell.execution.row for cell in run.cells if cell.execution]
    counts = Counter(cell.state for cell in run.cells)
    failed = (graph.nodes[at].name for at, cell in enumerate(run.cells) if cell.state == workflow_pb2.RUN_STATE_FAILED)
    ended_ms = 0 if run.state in UNFINISHED else max((row.ended_ms for row in executions), default=0)
    return workflow_pb2.WorkflowRun(
        scheduled_for=timestamp(run.scheduled_for_ms),
        state=run.state,
        counts=[workflow_pb2.RunStateCount(state=state, count=count) for state, count in sorted(counts.items())],
        failed_nodes=islice(failed, _FAILED_NAMED),
        start_time=optional_timestamp(min((row.fired_ms for row in executions), default=0)),
        end_time=optional_timestamp(ended_ms),
    )


def _node_message(graph: Graph, node: GraphNode, cell: Cell) -> workflow_pb2.NodeRun:
    return workflow_pb2.NodeRun(
        name=node.name,
        job_id=node.job,
        handler=get_profile(graph.view, keys.pack_small_id(node.row.profile)).handler if node.row else "",
        depends_on=[graph.nodes[upstream].name for upstream in node.upstreams],
        rule=cast("job_pb2.DependencyRule", node.wait.rule if node.wait else 0),
        state=cell.state,
        execution=execution_message(cell.execution) if cell.execution else None,
        skip_reason=cast("execution_pb2.SkipReason", cell.skip_reason),
    )
