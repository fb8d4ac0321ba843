"""Explains why a queue has a backlog or is idle, for `raftsched why`.

An *obstacle* keeps ready executions from being leased, such as a pause, a missing worker or a full limit. Unless one
blocks the whole queue, the explanation samples the oldest execution of each lane. A lane is a FIFO subqueue of ready
executions that have the same priority, tenant, handler and concurrency key.
"""

from raftsched.api.explain.circuits import circuits_first, strictest_circuit
from raftsched.api.explain.context import ExplainContext, make_explanation, reason_of
from raftsched.api.explain.ejections import ejections_of_queue
from raftsched.api.explain.executions import explain_execution
from raftsched.api.explain.obstacles import lane_heads, lasting_obstacles, obstacle_kinds
from raftsched.model.errors import QueueNotFound
from raftsched.model.phrases import counted, rough_duration
from raftsched.model.suspicion import HIGHEST, is_suspect
from raftsched.state.queries.executions import ExecutionRecord
from raftsched.store import keys
from raftsched.v1.explain_pb2 import Explanation

_MAX_EXAMPLES = 5


def explain_queue(ctx: ExplainContext, name: str) -> list[Explanation]:
    """Returns the obstacles of the whole queue, or else one example of each kind of wait. Raises QueueNotFound."""
    if not ctx.machine.queues.exists(ctx.view, name):
        raise QueueNotFound(field="queue", queue=name)
    found = [one for one in _explain_backlog(ctx, name) if reason_of(one) != "WORKER_EJECTED"]
    return circuits_first(found + ejections_of_queue(ctx, name))


def _explain_backlog(ctx: ExplainContext, name: str) -> list[Explanation]:
    stats = ctx.queue(name)
    backlog = (
        f"the backlog of {counted(stats.ready, 'execution')} has waited {rough_duration(stats.oldest_ready_age_ms)}"
    )
    if found := list(lasting_obstacles(ctx, name, "", backlog if stats.ready else "new work would wait")):
        return found
    by_reason: dict[int, Explanation] = {}
    for head in _examples(ctx, name):
        for explanation in explain_execution(ctx, head):
            by_reason.setdefault(explanation.reason, explanation)
    if by_reason:
        return list(by_reason.values())
    workers = counted(stats.workers, "worker")
    if stats.ready:
        summary = f"the queue {name} has {counted(stats.ready, 'due job')} waiting to fire"
        return [
            make_explanation(
                "FIRE_BACKLOG", summary, "add workers if this persists: jobs fire oldest first", "schedule load"
            )
        ]
    if stats.running:
        return [
            make_explanation(
                "RUNNING", f"nothing waits in the queue {name}, with {stats.running:,} running on {workers}"
            )
        ]
    return [make_explanation("IDLE", f"the queue {name} has {workers} and nothing to run right now")]


def _examples(ctx: ExplainContext, name: str) -> list[ExecutionRecord]:
    """Returns the oldest execution for each distinct combination of obstacles: open circuits, then by age."""
    queue = int.from_bytes(ctx.view.get(ctx.view.tables.interned, keys.interned(keys.QUEUE, name)) or b"")
    heads = [head for suspected in range(HIGHEST + 1) for head in lane_heads(ctx, queue, suspected)]
    examples: dict[tuple[bool, ...], ExecutionRecord] = {}
    for head in sorted(heads, key=lambda head: head.id):
        kinds = is_suspect(head.row.suspicion), *obstacle_kinds(ctx, ctx.profile(head.row.profile))
        examples.setdefault(kinds, head)
    ranked = sorted(examples.values(), key=lambda head: not strictest_circuit(ctx, ctx.profile(head.row.profile)))
    return ranked[:_MAX_EXAMPLES]
